package consensusd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/consensusd/internal/raftlog"
	"github.com/quartet-kv/quartet/consensusd/internal/transport"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// instance is an open log with the parts that use it. It has one member ID.
type instance struct {
	cfg       Config
	log       *slog.Logger
	metrics   metrics
	dialer    dial.Dialer
	storage   *node.DiskStorage
	dir       bootstrap.Dir
	marker    *bootstrap.Marker
	hub       *deliver.Hub
	node      *node.Node
	transport *transport.Transport
	lost      sync.Once // reports a lost log
	// clientSettings points to the field of the Consensusd, which can change between New and Run.
	clientSettings *map[string]string
	// openedLast is the last index of the log when it was opened.
	openedLast uint64
	// connect closes connected, after which the instance exchanges Raft messages.
	connect   func()
	connected chan struct{}
	// wasMember is that of the Consensusd.
	wasMember *atomic.Bool
	// process, verdict and peers are those of the Consensusd.
	process uint64
	verdict *atomic.Pointer[bootstrap.Verdict]
	peers   *heal.Peers
	// reach is that of the Consensusd.
	reach *cluster.Reach
	// listed is the configured membership.
	listed membership.List
	// checkDirectory is that of the Consensusd.
	checkDirectory func() error
}

// configuredLog returns the identity and the metadata of a first log according to the configuration. With
// SelfHeal it returns errNoLog unless the directory was restored, because only the peers know the rest.
func (c *Consensusd) configuredLog() (membership.Identity, node.Meta, error) {
	id, meta, err := c.newClusterLog()
	switch {
	case err != nil:
	case c.cfg.SelfHeal && id.Epoch == 1:
		err = errNoLog
	case c.cfg.Join && !c.cfg.SelfHeal:
		bootstrap.RouteSeeds(c.deps.Router, c.members, id.Member)
		seed := id.Seed
		id, meta, err = bootstrap.Join(c.cfg.self(), c.cfg.rows(), c.deps.Dialer)
		if id.Origin > 1 {
			id.Seed = cmp.Or(seed, id.Seed) // only this file identifies a store that release 0.5.0 or older has restored
		}
	}
	return id, meta, err
}

// newClusterLog returns the identity and the metadata of the first log of a new or restored cluster.
func (c *Consensusd) newClusterLog() (id membership.Identity, _ node.Meta, err error) {
	id = c.firstID
	if id.Epoch, err = c.dir().ReadEpoch(); err == nil {
		id.Seed, err = c.dir().ReadSeed()
	}
	id.Origin = id.Epoch
	return id, node.Meta{}, err
}

func (c *Consensusd) logOptions() raftlog.Options {
	return raftlog.Options{
		Dir: c.cfg.DataDir, SegmentBytes: c.cfg.SegmentBytes, CacheBytes: c.cfg.EntryCacheBytes, Log: c.deps.Log,
		FS: filesys.Guard(filesys.OrOS(c.deps.FS), c.checkDirectory),
	}
}

func (c *Consensusd) dir() bootstrap.Dir { return bootstrap.DirOf(c.logOptions()) }

// checkDirectory returns an error if a different directory with a log has taken the place of the open log's.
func (c *Consensusd) checkDirectory() error {
	if opened := c.directory.Load(); opened != nil {
		return DirLayout().CheckUnreplaced(c.cfg.DataDir, *opened)
	}
	return nil
}

// open opens the log, checks that the member may start with it, and makes it the current instance. If there is no log,
// first describes the new one.
func (c *Consensusd) open(first func() (membership.Identity, node.Meta, error)) error {
	store, marker, err := bootstrap.OpenLog(c.logOptions(), c.cfg.self(), first)
	if err != nil {
		return err
	}
	if v := c.verdict.Load(); v.Concerns(store.ID) {
		return errors.Join(v, store.Close())
	}
	directory, err := os.Stat(c.cfg.DataDir)
	if err != nil {
		return errors.Join(err, store.Close())
	}
	start, err := node.ReadStart(store)
	if err == nil && start.Empty {
		err = c.checkFirstMembership(store.ID)
	}
	if err == nil {
		err = c.refuseOldPeers(store.ID, start.State.Members)
	}
	if err == nil {
		err = c.assemble(store, marker, start)
	}
	if err != nil {
		return errors.Join(err, store.Close())
	}
	c.directory.Store(&directory)
	return nil
}

// checkFirstMembership checks that a log without entries still matches the configuration.
func (c *Consensusd) checkFirstMembership(created membership.Identity) error {
	id, _, err := c.newClusterLog()
	if id.Log = created.Log; err == nil && id != created {
		return fmt.Errorf("the log in %s %w: it has no entries; start with the original flags, or move that directory aside", c.cfg.DataDir, ErrOtherFirstMembership)
	}
	return err
}

// assemble builds the current instance on an open log.
func (c *Consensusd) assemble(store *node.DiskStorage, marker *bootstrap.Marker, start node.Start) (err error) {
	cfg, deps, m, id := c.cfg, c.deps, c.metrics(), store.ID
	log := deps.Log.With("member", fmt.Sprintf("%x", id.Member))
	in := &instance{cfg: cfg, log: log, metrics: m, dialer: deps.Dialer, storage: store, marker: marker, connected: make(chan struct{})}
	in.process, in.wasMember, in.verdict, in.peers, in.listed = c.process, &c.wasMember, &c.verdict, c.peers, c.members
	in.dir, in.checkDirectory, in.clientSettings, in.reach = c.dir(), c.checkDirectory, &c.clientSettings, c.reach
	in.connect = sync.OnceFunc(func() { close(in.connected) })
	if in.openedLast, err = store.LastIndex(); err != nil {
		return err
	}
	in.transport = transport.New(id, deps.Dialer, log, m.transport)
	in.transport.SetRouter(deps.Router)
	in.transport.Refusal = deps.PeerRefusal
	in.hub = deliver.NewHub(id, store, start.Applied, func() { in.node.Attached() }, log, m.deliver)
	in.hub.Meet = in.meet
	in.hub.ReadIndex = func(ctx context.Context) (uint64, error) {
		point, err := in.node.ReadIndex(ctx)
		return uint64(point.Index), err
	}
	in.node, err = node.New(node.Config{
		ID: id, Members: c.members, Self: cfg.self(),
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
		DiskStallMax:        max(cfg.DiskStallMax, 2*cfg.HeartbeatInterval), // the disks are sampled at each tick
		LeaderPriority:      cfg.LeaderPriority,
		LearnersMax:         cfg.LearnersMax,
		PromoteLearners:     cfg.PromoteLearners,
		StrictReconfig:      cfg.StrictReconfig,
	}, node.Deps{
		Storage: store, Hub: in.hub, Sender: in.transport,
		Clock: deps.Clock, Log: log, Metrics: m.node,
	})
	if err != nil {
		return err
	}
	in.transport.Bind(in.node)
	if err := marker.Create(start.Empty); err != nil {
		return err
	}
	c.current.Store(in)
	return nil
}

// meet compares the log with the first message of the local store. If the store shows that the log has
// lost entries, meet stops the instance permanently. Otherwise the instance may connect. A store
// that has followed an abandoned log is rejected, because a rollback can repeat both the index and the term of an entry.
func (in *instance) meet(start *consensuspb.DeliverStart) error {
	id, store := in.storage.ID, logid.FromProto(start.After)
	if v := in.verdict.Load(); v.Fed(start) && v.Member != id.Member {
		in.connect()
		return errs.ErrLogMismatch
	}
	// A store of a later epoch belongs to this member too: the log of that epoch is gone.
	foreign := id.Foreign(start)
	unrelated := uint64(store.Epoch) < id.Epoch || foreign
	if store.Index == 0 {
		unrelated = id.Rejects(start)
	}
	if unrelated { // such a store proves nothing about this log
		in.connect()
		if foreign {
			return nil
		}
		// The store may now copy another store, as an empty store does. Its next position must not count as a lost log.
		return in.marker.CheckStore(logid.ID{}, true)
	}
	err := in.checkMarker(start)
	if errors.Is(err, errs.ErrLogLost) || err == nil && in.lacks(start.Receipt) {
		in.stopLost(uint64(store.Index))
		return errs.ErrLogLost
	}
	in.connect()
	return err
}

// stopLost stops the instance, because the local store has received an entry that the log lacks.
func (in *instance) stopLost(index uint64) {
	in.lost.Do(func() {
		in.log.Error("the Raft log was lost or rolled back, because the local store has received entries that it lacks; this member stops using the log",
			"index", index)
		in.recordLoss()
		in.node.Expelled(errs.ErrLogLost)
	})
}

// checkMarker applies Marker.CheckStore. A store whose --member-consensus was corrected has its data from another member.
// It counts as empty if this log has the store's history, which a second bootstrap would have changed.
func (in *instance) checkMarker(start *consensuspb.DeliverStart) error {
	ready := in.hub.Ready() > 0
	st, _ := in.node.Observe()
	store := logid.FromProto(start.After)
	r := start.Receipt
	moved := r.GetEpoch() == st.Epoch && r.GetMemberId() != st.MemberId
	switch {
	case moved && (r.History == st.History || r.History == 0): // 0: the store has left before the cluster was formed
		store = logid.ID{}
	case moved && st.History == 0 && (in.openedLast > 0 || in.listed.Find(r.MemberId) != nil):
		ready = false // the replay of the log or a leader will supply the history
	}
	return in.marker.CheckStore(store, ready)
}

// lacks reports whether an earlier process of this member delivered an entry that the log did not have
// when it was opened. The present end of the log says nothing, because an election has extended it.
func (in *instance) lacks(r *consensuspb.Receipt) bool {
	st, _ := in.node.Observe()
	id := in.storage.ID
	return r.GetMemberId() == id.Member && r.Epoch == id.Epoch && !logid.HistoryOf(st).Differs(logid.History{ID: r.History}) &&
		r.Index > max(in.openedLast, in.hub.Sent())
}

// run runs the Raft node until ctx ends or the node fails, and closes the log. The node exchanges no message with its
// peers until awaitStore has returned.
//
// If the log has lost entries, run records that in the directory. The peers that have revealed the loss may be down
// at the next start, or may have restarted and forgotten it.
func (in *instance) run(ctx context.Context) error {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var g errgroup.Group
	g.Go(func() error {
		in.awaitStore(running)
		return in.transport.Run(running)
	})
	g.Go(func() error { in.watchDirectory(running); return nil })
	g.Go(func() error { in.settleDisputes(running); return nil })
	if in.cfg.RejoinToken != "" {
		g.Go(func() error { in.recordToken(running); return nil })
	}
	g.Go(func() error {
		defer stop()
		err := in.node.Run(ctx)
		if errors.Is(err, errs.ErrLogLost) {
			in.recordLoss()
		}
		return err
	})
	err := g.Wait()
	if failed := in.storage.Err(); failed != nil && errors.Is(err, failed) {
		_ = in.storage.Close() // it would return the same failure again
		return err
	}
	return errors.Join(err, in.storage.Close())
}

// recordLoss marks the log as lost, so that no later start uses it.
func (in *instance) recordLoss() {
	err := in.marker.MarkLost()
	if !errors.Is(err, errs.ErrLogLost) {
		in.log.Error("recording that the Raft log has lost entries failed; do not start this member on these files again", "err", err)
	}
}
