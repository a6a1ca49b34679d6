package gatewayd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/gatewayd/internal/audit"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/metrics"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/server"
	"github.com/quartet-kv/quartet/gatewayd/internal/slowlog"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// Version is the etcd version whose API a gateway speaks, and StorageVersion
// the one of its state, as clients see them. Some parse every dotted part as a
// number, so neither has more than three.
const (
	Version        = "3.7.4"
	StorageVersion = "3.7.0"
)

// AutoPromote is the key of a call's metadata that makes MemberAdd add a learner
// which becomes a voter by itself.
const AutoPromote = members.AutoPromote

// FromLearner is the key in the metadata of answers from a gateway that speaks for a
// learner: they may be behind.
const FromLearner = rpc.FromLearner

// MemberMetric has one series for each member, with the labels member_id and member_name. Unlike MemberList, it is
// available to a caller that cannot log in because the cluster has no quorum.
const MemberMetric = metrics.MemberInfo

// RootPasswordVariable is the environment variable with which Bitnami's image of etcd enables auth.
const RootPasswordVariable = "ETCD_ROOT_PASSWORD"

// WaitingHeader marks an HTTP response whose body says why the gateway serves no clients yet.
const WaitingHeader = httpapi.WaitingHeader

// LocalMember, as Config.Member, binds the gateway to the member at Config.LocalConsensus, also after that
// member has replaced itself.
const LocalMember = identity.Local

// Deps is what a gateway needs from its process.
type Deps struct {
	Log *slog.Logger
	// Metrics; nil keeps them to itself.
	Metrics prometheus.Registerer
	// CallMetrics, if set, replaces Metrics for etcd's thousand series about RPCs. It should add no label, which would slow each scrape.
	CallMetrics prometheus.Registerer
	// Gatherer is what /metrics shows; nil is nothing.
	Gatherer prometheus.Gatherer
	Dialer   dial.Dialer
	// Bus brings what stores applied; nil follows a store.
	Bus bus.Subscriber
	// Network opens the listeners; nil selects the operating system's sockets.
	Network Network
	// Directory, if set, is shared with other daemons of the process, and the caller runs it.
	Directory *cluster.Directory
}

// Network is an alternative to the operating system's sockets, such as a network in memory.
type Network interface {
	// Listen opens host:port or unix:path. Accept must return net.ErrClosed once the listener is closed.
	Listen(addr string) (net.Listener, error)
}

// Gatewayd is one gateway.
type Gatewayd struct {
	config    Config
	deps      Deps
	log       *slog.Logger
	name      string
	urls      []string
	seeds     []string
	listeners *server.Listeners
	directory *cluster.Directory
	reach     *cluster.Reach

	// serving closes when ready is set.
	serving chan struct{}
	ready   func(context.Context) error
}

// New returns a gateway that listens already and accepts nobody before Run.
func New(c Config, d Deps) (*Gatewayd, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if d.Log == nil {
		d.Log = slog.New(slog.DiscardHandler)
	}
	if d.Metrics == nil {
		d.Metrics = prometheus.NewRegistry()
	}
	if d.Gatherer == nil {
		d.Gatherer = prometheus.NewRegistry()
	}
	g := &Gatewayd{config: c, deps: d, log: d.Log, serving: make(chan struct{})}
	var err error
	g.listeners, err = listen(&g.config, d)
	if err != nil {
		return nil, err
	}
	first, secure := g.listeners.First()
	scheme := "http"
	if secure {
		scheme = "https"
	}
	for _, u := range c.AdvertiseClientURLs {
		g.urls = append(g.urls, withScheme(u, scheme))
	}
	if len(g.urls) == 0 {
		_, g.urls = g.listeners.GRPC()
	}
	if g.name = c.Name; g.name == "" {
		host, err := os.Hostname()
		if err != nil {
			return nil, errors.Join(fmt.Errorf("--name is required because the host name is unavailable: %w", err), g.listeners.Close())
		}
		g.name = defaultName(host, first)
		if c.NameFromDNS {
			name, err := reverseName(&net.Resolver{PreferGo: true}, host)
			if err != nil {
				d.Log.Warn("looking up the gateway's name in DNS failed; using the default name", "name", g.name, "err", err)
			}
			g.name = cmp.Or(name, g.name)
		}
	}
	for _, addr := range c.Consensus { // or a peer URL, as member lists show it
		g.seeds = append(g.seeds, strings.TrimPrefix(strings.TrimPrefix(addr, "http://"), "https://"))
	}
	if g.directory = d.Directory; g.directory == nil {
		g.directory = cluster.New(cluster.Config{Seeds: g.seeds, Local: c.LocalConsensus, Dialer: d.Dialer, Log: d.Log})
	}
	g.reach = &cluster.Reach{Dialer: d.Dialer, Log: d.Log, List: g.listAddresses}
	return g, nil
}

// listAddresses lists the addresses of the members and the seeds. Until a member responds, it adds a hint for "quartet up".
func (g *Gatewayd) listAddresses(_ context.Context, a *cluster.Addresses) {
	view, flag := g.directory.View(), "--consensus"
	if view.ClusterID == 0 {
		flag += " (quartet up has such an address only with --split, where a caller needs --tls-cert, --tls-key and --tls-ca; it starts more gateways with --gateways)"
	}
	a.AddView(view)
	a.AddSeeds(flag, g.seeds...)
}

// Unreachable returns a finding for each address that the daemon cannot reach.
func (g *Gatewayd) Unreachable() diagnosis.List { return g.reach.Findings() }

// Addrs are the addresses that gRPC clients can connect to.
func (g *Gatewayd) Addrs() []string {
	addrs, _ := g.listeners.GRPC()
	return addrs
}

// Register implements daemon.Service. A gateway serves nothing to other daemons.
func (g *Gatewayd) Register(grpc.ServiceRegistrar) {}

// Run serves clients until ctx ends; then it lets calls under way end, for a
// moment, and returns nil.
func (g *Gatewayd) Run(ctx context.Context) error {
	defer g.listeners.Close()
	defer g.reach.Start(ctx)()
	var observe daemon.Stage
	if g.deps.Directory == nil {
		observe = daemon.Stage{g.directory.Run}
	}
	if err := daemon.RunStages(ctx, observe, daemon.Stage{g.serve}); err != nil {
		return fmt.Errorf("gateway %s: %w", g.name, err)
	}
	return nil
}

// serve opens the request logs, waits for a member to bind to, inherits the members' settings and checks the guards.
// It then constructs the gateway and runs it.
func (g *Gatewayd) serve(ctx context.Context) error {
	slow := slowlog.New(slowlog.Thresholds{Apply: g.config.WarningApplyDuration, Unary: g.config.WarningUnaryDuration}, g.log, g.deps.Metrics)
	logs, lost := []request.Observer{slow.Observe}, audit.NewLostCounter(g.deps.Metrics)
	if g.config.AuditLogFile != "" {
		writes, err := audit.Open(g.config.AuditLogFile, g.name, g.log, lost)
		if err != nil {
			return fmt.Errorf("--audit-log-file: %w", err)
		}
		defer writes.Close()
		logs = append(logs, writes.Observe)
	}
	selector := identity.Selector{
		Gateway: identity.Gateway{
			Name: g.name, ClientURLs: g.urls, Member: g.config.Member, Fallback: g.config.Fallback, Separate: g.config.LocalConsensus == "",
		},
		Directory: g.directory, Log: g.log,
	}
	unbound, endStandby := context.WithCancel(ctx)
	var standby sync.WaitGroup
	standby.Go(func() {
		newStandby(g.config, g.deps, g.listeners).RunUnbound(unbound, g.reach, g.seeds, g.config.Member == LocalMember)
	})
	config := make(chan Config, 1)
	go func() { config <- g.effectiveConfig(ctx) }() // both this and Select wait for unreachable members
	id, err := selector.Select(ctx)
	c := <-config
	endStandby()
	standby.Wait()
	if err != nil {
		return err
	}
	selector.Gateway.Settings = c.registeredSettings()
	var guard daemon.Stage
	if c.Inherit {
		check := newGuardCheck(c, selector.Gateway, g.directory, g.log)
		err = check.start(ctx)
		if err != nil {
			return err
		}
		guard = daemon.Stage{check.run}
		c.guards = check
		c.guardsPassed = check.passed
	}
	stages, ready, err := wire(c, g.deps, g.directory, g.reach, g.listeners, selector, id, logs)
	if err != nil {
		return err
	}
	g.log.Info("serving clients", "name", g.name, "addrs", strings.Join(g.Addrs(), ","), "member", fmt.Sprintf("%x", id.MemberID))
	g.ready = ready
	close(g.serving)
	return daemon.RunStages(ctx, append(stages, guard)...)
}

// Ready returns when a linearizable read works, or with the last error when ctx ends. With Config.Member, it also waits
// until that member's store has caught up and the member votes, unless it was added as a learner.
func (g *Gatewayd) Ready(ctx context.Context) error {
	select {
	case <-g.serving:
		return g.ready(ctx)
	case <-ctx.Done():
		return fmt.Errorf("gateway %s has not connected to any member at %s: %w", g.name, strings.Join(g.config.Consensus, ","), ctx.Err())
	}
}
