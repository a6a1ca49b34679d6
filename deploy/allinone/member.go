package allinone

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/inproc"
	"github.com/quartet-kv/quartet/stored"
)

// Member is one member of a cluster, its four daemons in this process.
type Member struct {
	// Run runs the daemons until its context ends.
	Run func(context.Context) error
	// Ready returns when a linearizable read works.
	Ready func(context.Context) error
}

// Options are what a member has beside etcd's flags.
type Options struct {
	Engine string
	// LogLagBytes is up to where the log is kept for members that are behind.
	LogLagBytes int64
	// DiskReserveBytes is what the disk must have left, or nothing is written.
	DiskReserveBytes int64
	// PromoteLearners makes voters of learners once they are ready, also of those that
	// etcd's clients add. LearnerWatches lets clients watch at this member while it is
	// one.
	PromoteLearners, LearnerWatches bool
	// ConsoleListen are addresses for the page that shows the cluster.
	ConsoleListen []string
	// ConnectionAgeMax is gatewayd's, CheckpointInterval leased's.
	ConnectionAgeMax, CheckpointInterval time.Duration
	// ScrubInterval is the pause between two verifications of the store's files; 0 disables them.
	ScrubInterval time.Duration
	// Memory is the member's memory budget.
	Memory Memory
}

// DefaultOptions are the daemons' own.
func DefaultOptions() Options {
	store := stored.DefaultConfig()
	return Options{
		Engine: store.Engine, DiskReserveBytes: store.DiskReserveBytes, LogLagBytes: consensusd.DefaultConfig().LogLagBytes,
		CheckpointInterval: leased.DefaultConfig().CheckpointInterval, ScrubInterval: store.ScrubInterval,
	}
}

// NewMember opens one member's data.
func NewMember(c etcdflags.Config, o Options, log *slog.Logger) (*Member, error) {
	if len(c.AdvertisePeer) == 0 || len(c.ListenPeer) == 0 || len(c.Gateway.ClientListen) == 0 {
		return nil, fmt.Errorf("--listen-peer-urls, --initial-advertise-peer-urls and --listen-client-urls must not be empty")
	}
	if err := MemberDirLayout().Check(c.DataDir); err != nil {
		return nil, datadir.AdviseRestore(err, "", "--engine", o.Engine)
	}
	if _, err := os.Stat(filepath.Join(c.DataDir, "member", "snap", "db")); err == nil {
		// Release 0.1.0 bootstrapped in directories of etcd, and clients may have written since.
		log.Warn("the data directory also holds data of etcd, which this member does not serve", "dir", filepath.Join(c.DataDir, "member"))
	}
	if err := c.MakePeerCertificate(); err != nil {
		return nil, err
	}
	network, err := newNetwork(c.PeerTLS)
	if err != nil {
		return nil, err
	}
	m := &member{Config: c, Options: o, log: log, registry: daemon.NewRegistry(), fabric: inproc.NewFabric(), network: network}
	m.self = etcdflags.Address(c.AdvertisePeer[0])
	m.dialer = dial.Overlay(m.fabric, m.network)
	peer := m.fabric.Server(m.self)
	daemons, err := m.daemons()
	if err != nil {
		return nil, err
	}
	for _, d := range daemons {
		d.Register(peer)
	}
	gateway, err := m.gateway()
	if err != nil {
		return nil, err
	}
	run := func(ctx context.Context) error {
		defer m.network.Close()
		defer peer.Stop()
		stages := []daemon.Stage{m.listeners(daemons)}
		for _, d := range daemons { // order, state, time
			stages = append(stages, daemon.Stage{d.Run})
		}
		return daemon.RunStages(ctx, append(stages, daemon.Stage{gateway.Run})...)
	}
	return &Member{Run: run, Ready: gateway.Ready}, nil
}

// newNetwork reaches the other members.
func newNetwork(info *transport.TLSInfo) (*dial.GRPC, error) {
	if info == nil {
		return dial.NewGRPC(), nil
	}
	secure, err := dial.WithTLS(*info)
	if err != nil {
		return nil, err
	}
	return dial.NewGRPC(secure), nil
}

// member is one while it is put together.
type member struct {
	etcdflags.Config
	Options
	log      *slog.Logger
	registry *prometheus.Registry
	// self is the one address of all daemons of this member.
	self    string
	fabric  *inproc.Fabric
	network *dial.GRPC
	dialer  dial.Dialer
}

// metrics is where one daemon registers: parts that several daemons have would
// else meet under one name.
func (m *member) metrics(kind string) prometheus.Registerer {
	return prometheus.WrapRegistererWith(prometheus.Labels{"daemon": kind}, m.registry)
}

func (m *member) daemons() ([]daemon.Service, error) {
	cc := consensusd.DefaultConfig()
	cc.Name, cc.ClusterToken, cc.DataDir = m.Name, m.Token, m.ConsensusDir()
	cc.HeartbeatInterval, cc.ElectionTimeout = m.Heartbeat, m.Election
	cc.Join, cc.LearnersMax, cc.StrictReconfig = m.Existing, m.LearnersMax, m.Strict
	cc.LogTailEntries, cc.LogLagBytes, cc.PromoteLearners = m.TailEntries, m.LogLagBytes, m.PromoteLearners
	m.Memory.configureConsensus(&cc, 1)
	for _, row := range m.Members {
		addr := etcdflags.Address(row.PeerURLs[0])
		cc.Members = append(cc.Members, consensusd.Member{Name: row.Name, PeerURLs: row.PeerURLs, Consensus: addr, Store: addr, Lease: addr})
	}
	if m.ForceNew {
		r, err := consensusd.ForceNewCluster(cc.DataDir, m.log)
		if err != nil {
			return nil, err
		}
		m.log.Warn("this member is a cluster of its own now; start it without --force-new-cluster from here on", "epoch", r.Epoch, "removed", len(r.Removed))
	}
	c, err := consensusd.New(cc, consensusd.Deps{Log: m.log.With("daemon", "consensusd"), Metrics: m.metrics("consensusd"), Dialer: m.dialer})
	if err != nil {
		return nil, err
	}
	sc := stored.DefaultConfig()
	sc.Name, sc.DataDir, sc.Engine = m.Name, filepath.Join(m.DataDir, "store"), m.Engine
	sc.MemberConsensus = []string{m.self}
	sc.QuotaBytes, sc.DiskReserveBytes, sc.CompareKeysInterval = m.QuotaBytes, m.DiskReserveBytes, m.CorruptCheck
	sc.ScrubInterval = m.ScrubInterval
	m.Memory.configureStore(&sc, 1)
	s, err := stored.New(sc, stored.Deps{Log: m.log.With("daemon", "stored"), Metrics: m.metrics("stored"), Dialer: m.dialer})
	if err != nil {
		return nil, err
	}
	lc := leased.DefaultConfig()
	lc.Consensus, lc.Store, lc.Grace, lc.CheckpointInterval = m.self, m.self, m.Election, m.CheckpointInterval
	lc.AutoCompactionMode, lc.AutoCompactionRetention = m.Compaction, m.Retention
	l, err := leased.New(lc, leased.Deps{Log: m.log.With("daemon", "leased"), Metrics: m.metrics("leased"), Dialer: m.dialer})
	if err != nil {
		return nil, err
	}
	return []daemon.Service{c, s, l}, nil
}

func (m *member) gateway() (*gatewayd.Gatewayd, error) {
	cfg := m.Gateway
	cfg.Name, cfg.Member, cfg.LearnerWatches = m.Name, m.Name, m.LearnerWatches
	cfg.ConsoleListen, cfg.ConnectionAgeMax = m.ConsoleListen, m.ConnectionAgeMax
	cfg.LocalConsensus = m.self
	m.Memory.configureGateway(&cfg, 1)
	for _, row := range m.Members {
		addr := etcdflags.Address(row.PeerURLs[0])
		if addr == m.self { // asked first
			cfg.Consensus = append([]string{addr}, cfg.Consensus...)
		} else {
			cfg.Consensus = append(cfg.Consensus, addr)
		}
	}
	return gatewayd.New(cfg, gatewayd.Deps{Log: m.log.With("daemon", "gatewayd"), Metrics: m.metrics("gatewayd"), Gatherer: m.registry, Dialer: m.dialer})
}

// listeners serve the daemons to the other members, at every peer address.
func (m *member) listeners(daemons []daemon.Service) daemon.Stage {
	var stage daemon.Stage
	for _, addr := range m.ListenPeer {
		stage = append(stage, func(ctx context.Context) error {
			return servePeers(ctx, daemon.Front{Addr: addr, TLS: m.PeerTLS}, m.log, daemons)
		})
	}
	return stage
}

// servePeers serves daemons that are run elsewhere.
func servePeers(ctx context.Context, front daemon.Front, log *slog.Logger, daemons []daemon.Service) error {
	services := make([]daemon.Service, len(daemons))
	for i, d := range daemons {
		services[i] = registered{d}
	}
	return daemon.Serve(ctx, front, log, services...)
}

// registered is a Service whose Run is somebody else's.
type registered struct{ daemon.Service }

func (registered) Run(ctx context.Context) error { <-ctx.Done(); return nil }
