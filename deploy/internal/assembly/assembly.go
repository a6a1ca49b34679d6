// Package assembly wires the daemons of a member that runs in one process. The command member, the command up, the
// package embedded and the simulation all use it.
package assembly

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored"
)

// Config is the configuration of a member's daemons.
type Config struct {
	Consensus consensusd.Config
	Store     stored.Config
	Lease     leased.Config
	Gateway   gatewayd.Config
	// WithoutGateway makes Open ignore Gateway.
	WithoutGateway bool
	// AllowUnauthenticatedPeers is for a member with a peer port. It keeps that port open while the member is alone and has auth.
	AllowUnauthenticatedPeers bool
	// Settings are published in the member's status, beside those of Gateway.
	Settings map[string]string
}

// DefaultConfig returns the defaults of a member with a data directory. The caller must set the name and the
// members of Consensus, and either call Locate or set Deps.Identify.
func DefaultConfig(dataDir string) Config {
	c := Config{Consensus: consensusd.DefaultConfig(), Store: stored.DefaultConfig(), Lease: leased.DefaultConfig(), Gateway: gatewayd.DefaultConfig()}
	c.SetDataDir(dataDir)
	c.Gateway.CacheBytes = 0 // a store in the same process responds as quickly as a cache
	return c
}

// SetDataDir places the Raft log and the store in the member's data directory.
func (c *Config) SetDataDir(dir string) {
	c.Consensus.DataDir = filepath.Join(dir, "consensus")
	c.Store.DataDir = filepath.Join(dir, "store")
}

// Location tells the daemons of a member where they find each other.
type Location struct {
	// Name is the name of the store and the gateway. No other member may use it.
	Name string
	// Consensus and Store are addresses for Deps.Dialer. No other member may use them, because leased names its
	// session by them.
	Consensus, Store string
}

// Locate binds the store, the lessor and the gateway to the local consensusd, whose name and ID can both change.
func (c *Config) Locate(l Location) {
	c.Store.Name = l.Name
	c.Store.MemberConsensus = []string{l.Consensus}
	c.Lease.Consensus = l.Consensus
	c.Lease.Store = l.Store
	c.Gateway.Name = l.Name
	c.Gateway.Member = gatewayd.LocalMember
	c.Gateway.Consensus = []string{l.Consensus}
	c.Gateway.LocalConsensus = l.Consensus
}

// Deps is the environment of a member. Log, Metrics and Dialer are required. Open passes the other fields to the
// daemons, whose Deps describe them.
type Deps struct {
	Log *slog.Logger
	// LogSuffix follows the daemon's name in each log record.
	LogSuffix   string
	Metrics     prometheus.Registerer
	Gatherer    prometheus.Gatherer
	Dialer      dial.Dialer
	Router      dial.Router
	Backup      consensusd.Backup
	Owner       consensusd.Owner
	Bus         bus.Publisher
	FS          filesys.FS
	Network     gatewayd.Network
	PeerRefusal func(context.Context) error
	// Identify returns a Location that depends on the member's ID and the membership in its log.
	Identify func(self uint64, members []*consensuspb.Member) Location
}

// Member holds the open daemons of a member.
type Member struct {
	// Services are consensusd, stored and leased, in this order.
	Services  []daemon.Service
	Consensus *consensusd.Consensusd
	Store     *stored.Stored
	Gateway   *gatewayd.Gatewayd

	// directory observes the cluster for both leased and the gateway. It is nil if the member has no gateway.
	directory *cluster.Directory
}

// Open opens the daemons. After an error, the Member holds those that were opened before it. A process that continues
// must call Discard then.
func Open(c Config, d Deps) (*Member, error) {
	log := func(kind string) *slog.Logger { return d.Log.With("daemon", kind+d.LogSuffix) }
	// The label keeps apart the metrics that several daemons have, such as those of a session.
	metrics := func(kind string) prometheus.Registerer {
		return prometheus.WrapRegistererWith(prometheus.Labels{daemon.DaemonLabel: kind}, d.Metrics)
	}
	m := &Member{}
	consensus, err := consensusd.New(c.Consensus, consensusd.Deps{
		Log: log("consensusd"), Metrics: metrics("consensusd"), Dialer: d.Dialer, Router: d.Router, Backup: d.Backup, Owner: d.Owner, FS: d.FS,
		PeerRefusal: d.PeerRefusal,
	})
	if err != nil {
		return m, err
	}
	m.Consensus = consensus
	m.Services = append(m.Services, consensus)
	if d.Identify != nil {
		c.Locate(d.Identify(consensus.Membership()))
	}
	store, err := stored.New(c.Store, stored.Deps{Log: log("stored"), Metrics: metrics("stored"), Dialer: d.Dialer, Bus: d.Bus, FS: d.FS})
	if err != nil {
		return m, err
	}
	m.Store = store
	m.Services = append(m.Services, store)
	if !c.WithoutGateway {
		m.directory = cluster.New(cluster.Config{Local: c.Lease.Consensus, Dialer: d.Dialer, Log: log("gatewayd")})
	}
	lessor, err := leased.New(c.Lease, leased.Deps{Log: log("leased"), Metrics: metrics("leased"), Dialer: d.Dialer, Directory: m.directory})
	if err != nil {
		return m, err
	}
	m.Services = append(m.Services, lessor)
	if c.WithoutGateway {
		return m, nil
	}
	m.Gateway, err = gatewayd.New(c.Gateway, gatewayd.Deps{
		Log: log("gatewayd"), Metrics: metrics("gatewayd"), Gatherer: d.Gatherer, Dialer: d.Dialer, Network: d.Network,
		Directory: m.directory, CallMetrics: d.Metrics,
	})
	if err != nil {
		return m, err
	}
	settings := m.Gateway.Settings()
	maps.Copy(settings, c.Settings)
	consensus.PublishSettings(settings)
	return m, nil
}

// Directory returns the member's view of the cluster, or nil if the member has no gateway.
func (m *Member) Directory() *cluster.Directory { return m.directory }

// Register adds the services that the member offers to its own daemons and to other members.
func (m *Member) Register(server grpc.ServiceRegistrar) {
	for _, s := range m.Services {
		s.Register(server)
	}
}

// Run runs the daemons until ctx ends or one of them fails. Each daemon stops before those that it depends on.
func (m *Member) Run(ctx context.Context) error {
	var stages []daemon.Stage
	for _, s := range m.Services {
		if _, isLessor := s.(*leased.Leased); isLessor && m.directory != nil {
			stages = append(stages, daemon.Stage{m.directory.Run})
		}
		stages = append(stages, daemon.Stage{s.Run})
	}
	if m.Gateway != nil {
		stages = append(stages, daemon.Stage{m.Gateway.Run})
	}
	return daemon.RunStages(ctx, stages...)
}

// Discard closes the files of a member that will not run. A daemon closes them only at the end of its Run.
func (m *Member) Discard() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = m.Run(ctx) // the caller has the error that matters
}

// AwaitFounders waits until the members that started late or without a log have been promoted, and all members know
// that. It gives up after waitMax, because a broken member must not prevent a start, and at once if auth hides the members.
func AwaitFounders(ctx context.Context, gateway grpc.ClientConnInterface) error {
	const waitMax = 30 * time.Second
	limited, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	var promoted uint64 // an index that includes all promotions
	for ; limited.Err() == nil; time.Sleep(20 * time.Millisecond) {
		cluster, err := gatewaypb.NewOverviewClient(gateway).Get(limited, &gatewaypb.GetRequest{})
		late := func(m *gatewaypb.Member) bool {
			return m.Name != "" && (m.Role == diagnosis.RoleJoining || (m.Role == diagnosis.RoleFollower && !m.RaftRunning))
		}
		if len(cluster.GetMembers()) > 0 && promoted == 0 && !slices.ContainsFunc(cluster.Members, late) {
			promoted = slices.MaxFunc(cluster.Members, func(a, b *gatewaypb.Member) int { return cmp.Compare(a.Commit, b.Commit) }).Commit
		}
		behind := func(m *gatewaypb.Member) bool { return m.RaftRunning && m.Commit < promoted }
		if errors.Is(err, rpctypes.ErrGRPCUserEmpty) || (err == nil && promoted > 0 && !slices.ContainsFunc(cluster.Members, behind)) {
			break
		}
	}
	return ctx.Err()
}
