// Package consensusd is the consensus daemon. It runs Raft for one member, and owns the Raft log, the term
// and the membership. It orders payloads without reading them, and delivers the committed entries to the
// stores. It implements the contract in services/consensus.
//
// # Packages
//
//	server.go            the Consensus service: Propose, ReadIndex, Deliver, Observe, GetStatus
//	server_members.go    the Members service: membership changes and leadership transfer
//	tools.go             offline tools: ForceNewCluster, RepairLog, InspectLog
//	seed.go              CreateLog: the first log of a cluster that continues from existing data
//	internal/bootstrap   first start, join, and detection of a lost log
//	internal/node        the Raft node: elections, proposals, truncation, snapshots, membership changes
//	internal/raftlog     the log on disk
//	internal/transport   Raft messages between members
//	internal/deliver     delivery of committed entries to stores
//	internal/membership  member IDs and the member list
//
// # Life cycle
//
// New opens or creates the log, and starts no goroutines. Run starts the transport and the Raft node. When
// its context ends, a leader transfers its leadership, the node and the transport stop, and the log is
// closed. If a write to the log fails, Run returns the error and the process must exit.
//
// # Epochs
//
// Some operations can give an index to a different entry than before. Each of them starts a later epoch, so
// that no daemon confuses old and new positions:
//
//   - A snapshot restore starts a new log in epoch 2.
//   - ForceNewCluster turns one member into a single-member cluster after a permanent loss of quorum. All
//     entries in its log count as committed, and the other members are removed.
//   - RepairLog does the same for a corrupt or lost log. It uses the intact part of the log and the position
//     of the local store, which may lack the last few seconds of writes.
//
// The last two record the fork, which is the last index that both epochs share. A store at or below the fork
// continues. A store that has applied anything else is rejected and needs a state transfer.
//
// # Histories
//
// The epoch alone does not identify a sequence of entries. Two bootstraps with the same flags have the same
// cluster ID, epoch and terms, and so do two restores. Each log therefore also has a random history ID. The
// first leader proposes it as soon as it is elected, and ForceNewCluster and RepairLog replace it. The ID is
// a field of the member rows, which release 0.1.0 preserves. A cluster of 0.1.0 gets its ID when an upgraded
// member first becomes leader. A store saves the ID with the next command that it applies.
//
// If the epoch or the history ID of two daemons differs:
//
//   - Members reject each other's Raft streams, log an error once a minute, and keep running.
//   - A member ignores a peer's claim that it was removed or has lost its log.
//   - A store does not read the log of another member. Only its local member can move it to a later epoch.
//   - Gateways and lessors ignore the member's status, and the member rejects their proposals.
//   - A store rejects the streams of a gateway or lessor, which then ejects the store.
//   - A gateway drops the batches of the change feed.
//   - A store skips the other store in state transfers and hash comparisons.
//
// Daemons of release 0.1.0 do not compare history IDs.
//
// # Seeds
//
// The log of a restored, imported or migrated cluster begins after data that the stores already hold. Such a
// log has no history ID until a leader is elected, so it also has a seed ID, which is a hash of that data.
// The seed ID cannot replace the history ID, because two restores of one snapshot diverge as soon as clients
// write. Two rules keep members with different data apart:
//
//   - Members with different seed IDs reject each other's Raft streams, and gateways and lessors treat them as
//     different histories. A member that joins later takes the seed ID of its cluster.
//   - A seeded log delivers nothing until a leader has established its history. Until then the local store serves
//     no gateway, neither starts a state transfer nor is the source of one, and so needs no seed ID itself.
//
// A log that release 0.1.0 or 0.2.0 has seeded has the seed ID 0, which matches any other.
package consensusd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/consensusd/internal/transport"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
)

// Deps are what a consensusd runs on.
type Deps struct {
	Log     *slog.Logger
	Metrics prometheus.Registerer
	// Dialer reaches the peers, each at its first peer URL's address.
	Dialer dial.Dialer
	// Router, if not nil, is told the peer URLs behind each address before Dialer is asked for it.
	Router dial.Router
	// Clock drives heartbeats and elections; nil is the real one.
	Clock clock.Clock
}

// Consensusd is one member's.
type Consensusd struct {
	cfg       Config
	log       *slog.Logger
	storage   *node.DiskStorage
	marker    *bootstrap.Marker
	hub       *deliver.Hub
	node      *node.Node
	transport *transport.Transport
	lost      sync.Once // said that the log is
	// openedLast is the last index of the log when it was opened.
	openedLast uint64
}

// ErrOtherFirstMembership is wrapped by the error of New if the log has no entries yet and was created
// with other Members. New has changed nothing then, and may be called again with the same Deps.
var ErrOtherFirstMembership = errors.New("was created for a different initial membership")

// New opens the log and prepares a member on it; one that joins asks the cluster
// first, for ten seconds at most. The log stays open until Run returns, so a Consensusd
// that is made is to be run.
func New(cfg Config, deps Deps) (*Consensusd, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if deps.Clock == nil {
		deps.Clock = clock.Real()
	}
	members, id, err := cfg.resolve()
	if err != nil {
		return nil, err
	}
	if err := DirLayout().Check(cfg.DataDir); err != nil {
		return nil, datadir.AdviseRestore(err, "consensus")
	}
	if id.Epoch, err = bootstrap.ReadEpoch(cfg.DataDir); err != nil {
		return nil, err
	}
	if id.Seed, err = bootstrap.ReadSeed(cfg.DataDir); err != nil {
		return nil, err
	}
	id.Origin = id.Epoch
	options := raftlog.Options{Dir: cfg.DataDir, SegmentBytes: cfg.SegmentBytes, CacheBytes: cfg.EntryCacheBytes, Log: deps.Log}
	store, marker, err := bootstrap.OpenLog(options, cfg.self(), func() (membership.Identity, node.Meta, error) {
		if cfg.Join {
			bootstrap.RouteSeeds(deps.Router, members, id.Member)
			joined, meta, err := bootstrap.Join(cfg.self(), cfg.rows(), deps.Dialer)
			joined.Seed = cmp.Or(id.Seed, joined.Seed) // a restored store must match the cluster's seed
			return joined, meta, err
		}
		return id, node.Meta{}, nil
	})
	if err != nil {
		return nil, err
	}
	log := deps.Log.With("member", fmt.Sprintf("%x", store.ID.Member))
	// A log that was made and never begun is still the configuration's.
	id.Log = store.ID.Log
	start, err := node.ReadStart(store)
	if err == nil && start.Empty && id != store.ID {
		err = fmt.Errorf("the log in %s %w: it has no entries; start with the original flags, or move that directory aside", cfg.DataDir, ErrOtherFirstMembership)
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	c, err := assemble(cfg, store.ID, members, store, marker, deps, log)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return c, nil
}

func assemble(cfg Config, id membership.Identity, members membership.List, store *node.DiskStorage, marker *bootstrap.Marker, deps Deps, log *slog.Logger) (*Consensusd, error) {
	start, err := node.ReadStart(store)
	if err != nil {
		return nil, err
	}
	m := newMetrics(deps.Metrics)
	c := &Consensusd{cfg: cfg, log: log, storage: store, marker: marker}
	if c.openedLast, err = store.LastIndex(); err != nil {
		return nil, err
	}
	c.transport = transport.New(id, deps.Dialer, log, m.transport)
	c.transport.SetRouter(deps.Router)
	c.hub = deliver.NewHub(id, store, start.Applied, func() { c.node.Attached() }, log, m.deliver)
	c.hub.Meet = c.meet
	c.node, err = node.New(node.Config{
		ID: id, Members: members, Self: cfg.self(),
		Tick:                cfg.HeartbeatInterval,
		ElectionTicks:       int(cfg.ElectionTimeout / cfg.HeartbeatInterval),
		AppendBytesMax:      appendBytesMax,
		InflightBytesMax:    uint64(cfg.InflightBytesMax),
		InflightMessagesMax: inflightMessagesMax,
		UncommittedBytesMax: uint64(cfg.UncommittedBytesMax),
		LogBytesMax:         uint64(cfg.LogBytesMax),
		LogLagBytes:         uint64(cfg.LogLagBytes),
		LogTailEntries:      uint64(cfg.LogTailEntries),
		LogTailBytes:        uint64(cfg.LogTailBytes),
		DiskStallMax:        cfg.DiskStallMax,
		LearnersMax:         cfg.LearnersMax,
		PromoteLearners:     cfg.PromoteLearners,
		StrictReconfig:      cfg.StrictReconfig,
	}, node.Deps{
		Storage: store, Hub: c.hub, Sender: c.transport,
		Clock: deps.Clock, Log: log, Metrics: m.node,
	})
	if err != nil {
		return nil, err
	}
	c.transport.Bind(c.node)
	return c, marker.Create(start.Empty)
}

// Membership returns the ID of this member and the members that its log has applied so far. The rows
// must not be modified.
func (c *Consensusd) Membership() (self uint64, rows []*consensuspb.Member) {
	st, _ := c.node.Observe()
	return c.storage.ID.Member, st.Members
}

// Register adds the services for gateways, stores and lessors, and for peers.
func (c *Consensusd) Register(r grpc.ServiceRegistrar) {
	consensuspb.RegisterConsensusServer(r, &server{c: c})
	consensuspb.RegisterReadIndexesServer(r, &readIndexes{c: c})
	consensuspb.RegisterMembersServer(r, &members{c: c})
	peerpb.RegisterPeerServer(r, c.transport.Server())
}

// meet compares the log with the first message of the local store. If the store shows that the log has
// lost entries, meet records that permanently and stops the member.
func (c *Consensusd) meet(start *consensuspb.DeliverStart) error {
	id, store := c.storage.ID, logid.FromProto(start.After)
	// A store of a later epoch belongs to this member too: the log of that epoch is gone.
	if store.Index != 0 && (uint64(store.Epoch) < id.Epoch || start.ClusterId != 0 && start.ClusterId != id.Cluster) {
		return nil
	}
	err := c.marker.CheckStore(store, c.hub.Ready() > 0)
	if err == nil && c.lacks(start.Receipt) {
		err = c.marker.MarkLost()
	}
	if errors.Is(err, errs.ErrLogLost) {
		c.lost.Do(func() {
			c.log.Error("the Raft log was lost or rolled back, because the local store has received entries that it lacks; stopping this member",
				"index", uint64(store.Index), "term", uint64(store.Term))
			c.node.Expelled(err)
		})
	}
	return err
}

// lacks reports whether an earlier process of this member delivered an entry that the log did not have
// when it was opened. The present end of the log says nothing, because an election has extended it.
func (c *Consensusd) lacks(r *consensuspb.Receipt) bool {
	st, _ := c.node.Observe()
	id := c.storage.ID
	return r.GetMemberId() == id.Member && r.Epoch == id.Epoch && !logid.HistoryOf(st).Differs(logid.History{ID: r.History}) &&
		r.Index > max(c.openedLast, c.hub.Sent())
}

// Run blocks until ctx ends or the log cannot be written. A leader hands over
// first, within one election timeout. It returns errs.ErrMemberRemoved or
// errs.ErrLogLost when the member has no place in the cluster any more.
func (c *Consensusd) Run(ctx context.Context) error {
	peersCtx, stopPeers := context.WithCancel(context.WithoutCancel(ctx))
	defer stopPeers()
	var g errgroup.Group
	g.Go(func() error { return c.transport.Run(peersCtx) })
	g.Go(func() error {
		defer stopPeers()
		return c.node.Run(ctx)
	})
	err := bootstrap.WithAdvice(g.Wait())
	if failed := c.storage.Err(); failed != nil && errors.Is(err, failed) {
		_ = c.storage.Close() // it would return the same failure again
		return err
	}
	return errors.Join(err, c.storage.Close())
}
