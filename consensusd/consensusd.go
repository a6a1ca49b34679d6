// Package consensusd is the daemon that owns the order: the raft log, the term
// and the membership. What it delivers is committed, in one order, for ever.
// The promise is services/consensus; this package and those beneath keep it.
//
// # Path
//
//	server.go    Propose, ReadIndex, Deliver, Observe, GetStatus
//	members.go   who leads and who the members are, as an operator changes it
//	internal/node        the loop around raft: propose, append, commit, read index
//	internal/raftlog     the log on disk
//	internal/transport   messages between members
//	internal/deliver     committed entries to stores
//	internal/membership  ids and the list of members
//
// # Life cycle
//
//	New      opens the log, refuses one of another identity, starts nothing
//	Run      transport ─▶ node ─▶ ... ctx ends ─▶ node hands leadership over and
//	         stops ─▶ transport stops ─▶ the log is closed
//	         a failed write ends Run with its error: the process must stop
package consensusd

import (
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
	id.Origin = id.Epoch
	options := raftlog.Options{Dir: cfg.DataDir, SegmentBytes: cfg.SegmentBytes, CacheBytes: cfg.EntryCacheBytes, Log: deps.Log}
	store, marker, err := bootstrap.OpenLog(options, cfg.self(), func() (membership.Identity, node.Meta, error) {
		if cfg.Join {
			bootstrap.RouteSeeds(deps.Router, members, id.Member)
			return bootstrap.Join(cfg.self(), cfg.rows(), deps.Dialer)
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
	consensuspb.RegisterMembersServer(r, &members{c: c})
	peerpb.RegisterPeerServer(r, c.transport.Server())
}

// meet is called with the position of the member's own store before that is served.
func (c *Consensusd) meet(store logid.ID, cluster uint64) error {
	id := c.storage.ID
	// A later epoch than the log's is this member's, too: the log that knew of it is gone.
	if store.Index != 0 && (uint64(store.Epoch) < id.Epoch || cluster != 0 && cluster != id.Cluster) {
		return nil // another history, and none of this log's
	}
	err := c.marker.CheckStore(store, c.hub.Ready() > 0)
	if errors.Is(err, errs.ErrLogLost) {
		c.lost.Do(func() {
			c.log.Error("the Raft log is new but the local store holds data from an earlier log, which was lost; stopping this member", "index", uint64(store.Index), "term", uint64(store.Term))
			c.node.Expelled(err)
		})
	}
	return err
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
