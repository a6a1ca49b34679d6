// Package leased is the lease daemon. It serves keep-alives, expires leases and starts automatic
// compactions. It implements the contract in services/lease.
//
// The daemon keeps nothing on disk, and changes the replicated state only by proposing commands. A new
// primary lessor rebuilds the deadlines from the lease records of its local store.
//
// # Packages
//
//	server.go             the Lessor service: KeepAlive, TimeToLive, List, GetStatus
//	feed.go               the client of the local store's lease feed
//	internal/lessor       the event loop: claims, renewals, checkpoints and expiry
//	internal/expiry       the queue of deadlines
//	internal/autocompact  etcd's automatic compaction
//
// # Life cycle
//
// New builds the daemon and starts nothing. Run starts the cluster directory, the session, the read index
// client, the lessor and the compactor. When its context ends, it stops them in reverse order.
package leased

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/leased/internal/autocompact"
	"github.com/quartet-kv/quartet/leased/internal/lessor"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/session"
)

// Deps are what a leased runs on.
type Deps struct {
	Log     *slog.Logger
	Metrics prometheus.Registerer
	// Dialer reaches the own member's consensusd and store, and the addresses in
	// the membership.
	Dialer dial.Dialer
	// Clock counts the leases' time; nil is the real one.
	Clock clock.Clock
	// Directory, if set, is shared with other daemons of the process, and the caller runs it.
	Directory *cluster.Directory
}

// Leased is the lessor beside one member.
type Leased struct {
	cfg       Config
	deps      Deps
	directory *cluster.Directory
	session   *session.Session
	index     *consensus.ReadIndexer
	lessor    *lessor.Lessor
	compactor *autocompact.Compactor
	reach     *cluster.Reach
}

// New builds the daemon; it reaches nobody before Run.
func New(cfg Config, deps Deps) (*Leased, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if deps.Clock == nil {
		deps.Clock = clock.Real()
	}
	if deps.Log == nil {
		deps.Log = slog.New(slog.DiscardHandler)
	}
	l := &Leased{cfg: cfg, deps: deps, directory: deps.Directory}
	if l.directory == nil {
		l.directory = cluster.New(cluster.Config{
			Seeds: append([]string{cfg.Consensus}, cfg.Seeds...), Local: cfg.Consensus, Dialer: deps.Dialer, Log: deps.Log,
		})
	}
	l.reach = &cluster.Reach{Dialer: deps.Dialer, Log: deps.Log, List: l.listAddresses}
	l.session = session.New(session.Config{Owner: "leased " + cfg.Consensus}, l.directory, deps.Log, deps.Metrics)
	l.index = consensus.NewReadIndexer(l.directory, deps.Log)
	l.lessor = lessor.New(lessor.Config{
		Grace: cfg.Grace, SilenceMax: cfg.SilenceMax, ProbeInterval: cfg.ProbeInterval, FeedLossMax: cfg.FeedLossMax,
		CheckpointInterval: cfg.CheckpointInterval,
	}, lessor.Deps{
		Session: l.session, Index: l.index, Directory: l.directory, OpenFeed: l.openFeed,
		Clock: deps.Clock, Log: deps.Log, Metrics: newMetrics(deps.Metrics),
	})
	policy, err := autocompact.Parse(cfg.AutoCompactionMode, cfg.AutoCompactionRetention)
	if err != nil {
		return nil, err
	}
	l.compactor = &autocompact.Compactor{Policy: policy, Clock: deps.Clock, Log: deps.Log, State: l.state, Propose: l.session.Propose}
	return l, nil
}

// listAddresses lists the addresses that the lessor needs. A gateway that shares the directory reports those of the members.
func (l *Leased) listAddresses(_ context.Context, a *cluster.Addresses) {
	a.AddFlag(cluster.Consensusd, "--consensus", l.cfg.Consensus)
	a.AddFlag(cluster.Stored, "--store", l.cfg.Store)
	if l.deps.Directory == nil {
		a.AddView(l.directory.View())
		a.AddSeeds("--seed", l.cfg.Seeds...)
	}
}

// Unreachable returns a finding for each address that the daemon cannot reach.
func (l *Leased) Unreachable() diagnosis.List { return l.reach.Findings() }

// state is what the compactor goes by.
func (l *Leased) state(ctx context.Context) (revision int64, primary bool) {
	s, err := l.lessor.Status(ctx)
	if err != nil {
		return 0, false
	}
	return s.Revision, s.Primary
}

// Register adds the services Lessor and Statuses.
func (l *Leased) Register(r grpc.ServiceRegistrar) {
	s := &server{lessor: l.lessor, directory: l.directory, stalled: l.session.Stalled, store: l.cfg.Store, reach: l.reach}
	leasepb.RegisterLessorServer(r, s)
	leasepb.RegisterStatusesServer(r, s)
}

// Run blocks until ctx ends, and then returns nil.
func (l *Leased) Run(ctx context.Context) error {
	defer l.reach.Start(ctx)()
	var observe daemon.Stage
	if l.deps.Directory == nil {
		observe = daemon.Stage{l.directory.Run}
	}
	return daemon.RunStages(ctx,
		observe,
		daemon.Stage{l.session.Run, l.index.Run},
		daemon.Stage{l.lessor.Run},
		daemon.Stage{l.compactor.Run},
	)
}

// openFeed opens the feed of the local store, and returns it with the member ID for this lessor's claims. The
// feed ends when the member has replaced itself, so that the lessor learns the new ID.
func (l *Leased) openFeed(ctx context.Context) (uint64, lessor.Feed, error) {
	conn, err := l.deps.Dialer.Dial(l.cfg.Consensus, dial.Control)
	if err != nil {
		return 0, nil, fmt.Errorf("local consensusd: %w", err)
	}
	asked, cancel := context.WithTimeout(ctx, identifyMax)
	defer cancel()
	status, err := consensuspb.NewConsensusClient(conn).GetStatus(asked, &consensuspb.GetStatusRequest{})
	if err != nil {
		return 0, nil, fmt.Errorf("local consensusd: %w", err)
	}
	if status.MemberId == 0 {
		return 0, nil, errors.New("the local consensusd has no member ID yet")
	}
	conn, err = l.deps.Dialer.Dial(l.cfg.Store, dial.Control)
	if err != nil {
		return 0, nil, fmt.Errorf("local store: %w", err)
	}
	feed, err := subscribe(l.directory.WhileMember(ctx, status.MemberId), conn, l.cfg.ProbeInterval/positionsPerProbe)
	return status.MemberId, feed, err
}
