package allinone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/etcdimport"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/daemon"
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
	// AuditLogFile is gatewayd.Config.AuditLogFile.
	AuditLogFile string
	// ConsoleListen are addresses for the page that shows the cluster.
	ConsoleListen []string
	// ConnectionAgeMax is gatewayd's, CheckpointInterval leased's.
	ConnectionAgeMax, CheckpointInterval time.Duration
	// ScrubInterval is the pause between two verifications of the store's files; 0 disables them.
	ScrubInterval time.Duration
	// SelfHeal lets the member join its cluster automatically if it has no usable Raft log.
	SelfHeal bool
	// RejoinToken is that of consensusd.Config, and RootPasswordFile that of gatewayd.Config.
	RejoinToken, RootPasswordFile string
	// RepairsPerDay limits the automatic replacements of the log, and those of the store, within 24 hours.
	RepairsPerDay int
	// Backup is the backup location, or nil. With SelfHeal, Member.Run can then return consensusd.ErrRestore.
	Backup consensusd.Backup
	// LeaderPriority is that of consensusd.Config.
	LeaderPriority uint32
	// Memory is the member's memory budget.
	Memory Memory
	// ExportBytesPerSecond limits the state transfers that the member sends; 0 selects the default.
	ExportBytesPerSecond int64
}

// DefaultOptions are the daemons' own.
func DefaultOptions() Options {
	store := stored.DefaultConfig()
	return Options{
		Engine: store.Engine, DiskReserveBytes: store.DiskReserveBytes, LogLagBytes: consensusd.DefaultConfig().LogLagBytes,
		CheckpointInterval: leased.DefaultConfig().CheckpointInterval, ScrubInterval: store.ScrubInterval,
		RepairsPerDay: consensusd.DefaultConfig().RepairsPerDay, ExportBytesPerSecond: store.ExportBytesPerSecond,
	}
}

// NewMember is OpenMember without a way to cancel it.
func NewMember(c etcdflags.Config, o Options, log *slog.Logger) (*Member, error) {
	return OpenMember(context.Background(), c, o, log)
}

// OpenMember opens one member's data. It first completes a committed restore, or imports etcd's data.
func OpenMember(ctx context.Context, c etcdflags.Config, o Options, log *slog.Logger) (*Member, error) {
	if len(c.AdvertisePeer) == 0 || len(c.ListenPeer) == 0 || len(c.Gateway.ClientListen) == 0 {
		return nil, fmt.Errorf("--listen-peer-urls, --initial-advertise-peer-urls and --listen-client-urls must not be empty")
	}
	if err := installRestore(c.DataDir); err != nil {
		return nil, fmt.Errorf("--data-dir=%s: %w", c.DataDir, err)
	}
	plan, err := planStart(c, o)
	if err == nil && !c.HasData() {
		err = checkListenersFree(c, o)
	}
	if err != nil {
		return nil, err
	}
	network, err := newPeerNetwork(c, log)
	if err != nil {
		return nil, err
	}
	if err := plan.Run(ctx, etcdimport.Network{Connect: network.connect, Listen: network.listeners}, log); err != nil {
		return nil, errors.Join(err, network.close())
	}
	m := &member{Config: c, Options: o, log: log, registry: daemon.NewRegistry(), fabric: inproc.NewFabric(), network: network}
	m.dialer = dial.Overlay(m.fabric, network.dialer)
	daemons, err := m.daemons()
	updatePlaceholder(c.DataDir, log) // also after a failure, so that the next run of a start script sees the present state
	if err != nil {
		return nil, err
	}
	peer := m.fabric.Server(m.self)
	local, err := m.fabric.Dial(m.self, dial.Control)
	if err != nil {
		return nil, err
	}
	network.dialer.SetLocal(local)
	for _, d := range daemons {
		d.Register(peer)
	}
	gateway, err := m.gateway()
	if err != nil {
		return nil, err
	}
	run := func(ctx context.Context) error {
		defer network.close()
		defer peer.Stop()
		stages := []daemon.Stage{network.listeners(append(slices.Clone(daemons), etcdimport.NewService(c.DataDir)))}
		for _, d := range daemons { // order, state, time
			stages = append(stages, daemon.Stage{d.Run})
		}
		return daemon.RunStages(ctx, append(stages, daemon.Stage{gateway.Run})...)
	}
	return &Member{Run: run, Ready: gateway.Ready}, nil
}

// member is one while it is put together.
type member struct {
	etcdflags.Config
	Options
	log      *slog.Logger
	registry *prometheus.Registry
	// self is the in-process address of this member's daemons. It does not depend on the peer URLs, which
	// can change while the member runs. It is unique in the cluster, because leased names its session by it.
	self    string
	fabric  *inproc.Fabric
	network *peerNetwork
	dialer  dial.Dialer
	// uniqueName is a name that no other member uses.
	uniqueName string
}

func (m *member) daemons() ([]daemon.Service, error) {
	if err := m.forceNewCluster(); err != nil {
		return nil, err
	}
	if m.SelfHeal && m.HasData() && !consensusd.Begun(m.ConsensusDir()) { // etcd's old WAL has suppressed the discovery
		var err error
		if m.Members, err = m.Rediscover(); err != nil {
			return nil, err
		}
	}
	c, err := m.consensus()
	if errors.Is(err, consensusd.ErrOtherFirstMembership) { // the first start crashed, perhaps after it had queried DNS
		if m.Members, err = m.Rediscover(); err == nil {
			c, err = m.consensus()
		}
	}
	if err != nil {
		return nil, err
	}
	m.identify(c.Membership())
	sc := m.storeConfig()
	sc.Name = m.uniqueName
	s, err := stored.New(sc, stored.Deps{Log: m.log.With("daemon", "stored"), Metrics: m.metrics("stored"), Dialer: m.dialer})
	if err != nil {
		return nil, err
	}
	l, err := leased.New(m.leaseConfig(), leased.Deps{Log: m.log.With("daemon", "leased"), Metrics: m.metrics("leased"), Dialer: m.dialer})
	if err != nil {
		return nil, err
	}
	return []daemon.Service{c, s, l}, nil
}

func (m *member) consensus() (*consensusd.Consensusd, error) {
	cfg := m.consensusConfig()
	m.placeConsensus(&cfg)
	return consensusd.New(cfg, consensusd.Deps{
		Log: m.log.With("daemon", "consensusd"), Metrics: m.metrics("consensusd"), Dialer: m.dialer, Router: m.network.dialer, Backup: m.backup(),
		Owner: m,
	})
}

func (m *member) gateway() (*gatewayd.Gatewayd, error) {
	cfg := m.gatewayConfig()
	m.placeGateway(&cfg)
	return gatewayd.New(cfg, gatewayd.Deps{Log: m.log.With("daemon", "gatewayd"), Metrics: m.metrics("gatewayd"), Gatherer: m.gatherer(), Dialer: m.dialer})
}

// placeConsensus sets the configured membership. consensusd ignores it if a usable log exists.
func (m *member) placeConsensus(cc *consensusd.Config) {
	cc.Join, cc.MembersUnknown = m.Existing || m.SelfHeal && m.MustJoin(), m.DiscoverySkipped()
	for _, row := range m.Members {
		addr := etcdflags.Address(row.PeerURLs[0])
		cc.Members = append(cc.Members, consensusd.Member{Name: row.Name, PeerURLs: row.PeerURLs, Consensus: addr, Store: addr, Lease: addr})
	}
}

// placeGateway binds the gateway to the local member, whose name and ID can both change. The gateway
// learns the other members from the local consensusd.
func (m *member) placeGateway(cfg *gatewayd.Config) {
	cfg.Consensus, cfg.LocalConsensus = []string{m.self}, m.self
	cfg.Name, cfg.Member = m.uniqueName, gatewayd.LocalMember
}

// identify sets self and uniqueName from the log. With SelfHeal the member ID can be unknown or can change, so
// the peer address takes its place.
//
// etcd lets members share a name, but gateways or stores with the same name close each other's sessions.
// So uniqueName has the ID as a suffix if another member has the name or may be taking it right now,
// which is possible for a new name and for the default name.
func (m *member) identify(self uint64, rows []*consensuspb.Member) {
	id := strconv.FormatUint(self, 16)
	if m.SelfHeal {
		id = etcdflags.Address(m.AdvertisePeer[0])
	}
	m.self, m.uniqueName = "member-"+id, m.Name
	ambiguous := slices.ContainsFunc(rows, func(row *consensuspb.Member) bool {
		if row.Id == self {
			return row.Name != "" && row.Name != m.Name
		}
		return row.Name == m.Name
	})
	if ambiguous || m.Name == "" || m.Name == consensusd.DefaultConfig().Name && max(len(rows), len(m.Members)) > 1 {
		m.uniqueName += "-" + id
	}
}
