package allinone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/etcdimport"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

// Member is one member of a cluster, its four daemons in this process.
type Member struct {
	// Run runs the daemons until its context ends.
	Run func(context.Context) error
	// Ready returns when a linearizable read works, the store has caught up, and the member votes or was added as a learner.
	Ready func(context.Context) error
}

// Options are the settings of a member that belong to no single daemon.
type Options struct {
	Memory Memory
	// Backup is the backup location, or nil. With --self-heal, Member.Run can then return consensusd.ErrRestore.
	Backup consensusd.Backup
}

// OpenMember opens one member's data. It first completes a committed restore, or imports etcd's data.
func OpenMember(ctx context.Context, c etcdflags.Config, o Options, log *slog.Logger) (*Member, error) {
	if len(c.AdvertisePeer) == 0 || len(c.ListenPeer) == 0 || len(c.Gateway.ClientListen) == 0 {
		return nil, fmt.Errorf("--listen-peer-urls, --initial-advertise-peer-urls and --listen-client-urls must not be empty")
	}
	plan, err := install.Prepare(installConfig(c, o))
	if err == nil && !c.HasData() {
		err = checkListenersFree(c)
	}
	if err != nil {
		return nil, adviseEngine(err, c)
	}
	network, err := newPeerNetwork(c, log)
	if err != nil {
		return nil, err
	}
	if err := followPlan(ctx, plan, c, network, log); err != nil {
		return nil, errors.Join(err, network.close())
	}
	m := &member{Config: c, Options: o, log: log, network: network, fabric: inproc.NewFabric()}
	if closesPeerPort(c) {
		network.gate = &peerGate{network: network}
	}
	daemons, err := m.open()
	updatePlaceholder(c.DataDir, log) // also after a failure, so that the next run of a start script sees the present state
	if err != nil {
		return nil, err
	}
	opened, err := os.Stat(c.DataDir)
	if err != nil {
		return nil, err
	}
	peer := m.fabric.Server(m.self)
	local, err := m.fabric.Dial(m.self, dial.Control)
	if err != nil {
		return nil, err
	}
	network.dialer.SetLocal(local)
	daemons.Register(peer)
	run := func(ctx context.Context) error {
		defer renewPlaceholder(c.DataDir, opened)
		defer network.close()
		defer peer.Stop()
		if plan.HasEtcdFiles() {
			moveCtx, cancel := context.WithCancel(ctx)
			var moving sync.WaitGroup
			moving.Go(func() { moveEtcdFiles(moveCtx, plan, daemons.Directory(), log) })
			defer moving.Wait()
			defer cancel()
		}
		listeners := network.listeners(append(slices.Clone(daemons.Services), etcdimport.NewService(c.DataDir)))
		if network.gate != nil {
			network.gate.daemons = daemons
			listeners = append(listeners, network.gate.awaitStart)
		}
		return daemon.RunStages(ctx, listeners, daemon.Stage{daemons.Run})
	}
	return &Member{Run: run, Ready: daemons.Gateway.Ready}, nil
}

// member holds what OpenMember needs to open the daemons.
type member struct {
	etcdflags.Config
	Options
	log *slog.Logger
	// self is the in-process address of this member's daemons. It does not depend on the peer URLs, which
	// can change while the member runs.
	self    string
	fabric  *inproc.Fabric
	network *peerNetwork
	// wrongLog is the result of checkMembership.
	wrongLog error
}

// open opens the daemons, unless the log is another member's. It repeats the discovery of the members where the first
// result cannot be used.
func (m *member) open() (daemons *assembly.Member, err error) {
	if err := m.forceNewCluster(); err != nil {
		return nil, err
	}
	if m.Consensus.SelfHeal && m.HasData() && !consensusd.Begun(m.ConsensusDir()) { // etcd's old WAL has suppressed the discovery
		if m.Members, err = m.Rediscover(); err != nil {
			return nil, err
		}
	}
	registry := daemon.NewRegistry()
	deps := assembly.Deps{
		Log: m.log, Metrics: registry, Gatherer: registry, Dialer: dial.Overlay(m.fabric, m.network.dialer), Router: m.network.dialer,
		Backup: m.backup(), Owner: m, Identify: m.identify,
	}
	if m.network.gate != nil {
		deps.PeerRefusal = m.network.gate.refusal
	}
	daemons, err = assembly.Open(m.config(), deps)
	if errors.Is(err, consensusd.ErrOtherFirstMembership) { // the first start crashed, perhaps after it had queried DNS
		if m.Members, err = m.Rediscover(); err == nil {
			daemons, err = assembly.Open(m.config(), deps)
		}
	}
	if err == nil && m.wrongLog != nil {
		daemons.Discard()
		return nil, m.wrongLog
	}
	return daemons, err
}

// checkMembership returns an error if the log is another member's, and lists this member's name and peer URL under a
// different ID. A new name alone is a rename, and a new peer URL alone is a move.
func (m *member) checkMembership(self uint64, rows []*consensuspb.Member) error {
	var owner, listed *consensuspb.Member
	for _, row := range rows {
		switch {
		case row.Id == self:
			owner = row
		case row.Name == m.Name && slices.Contains(row.PeerUrls, m.AdvertisePeer[0]):
			listed = row
		}
	}
	if listed == nil || owner.GetName() == "" || owner.Name == m.Name {
		return nil
	}
	return fmt.Errorf("the log in %s belongs to member %s (%x), not to %s (%x), which is another member: check --name and --data-dir",
		m.ConsensusDir(), owner.Name, owner.Id, listed.Name, listed.Id)
}

// identify sets self and wrongLog from the log, and returns the member's Location. With SelfHeal the member ID can be unknown or
// can change, so the peer address takes its place.
//
// etcd lets members share a name, but gateways or stores with the same name close each other's sessions.
// So the name has the ID as a suffix if another member has the name or may be taking it right now,
// which is possible for a new name and for the default name.
func (m *member) identify(self uint64, rows []*consensuspb.Member) assembly.Location {
	m.wrongLog = m.checkMembership(self, rows)
	id := strconv.FormatUint(self, 16)
	if m.Consensus.SelfHeal {
		id = etcdflags.Address(m.AdvertisePeer[0])
	}
	m.self = "member-" + id
	l := assembly.Location{Name: m.Name, Consensus: m.self, Store: m.self}
	ambiguous := slices.ContainsFunc(rows, func(row *consensuspb.Member) bool {
		if row.Id == self {
			return row.Name != "" && row.Name != m.Name
		}
		return row.Name == m.Name
	})
	if ambiguous || m.Name == "" || m.Name == consensusd.DefaultConfig().Name && max(len(rows), len(m.Members)) > 1 {
		l.Name += "-" + id
	}
	return l
}
