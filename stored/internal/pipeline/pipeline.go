package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/trace"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/leasefeed"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/publish"
)

// receivedMax is how many responses of Deliver wait to be applied.
const receivedMax = 4

// recallEvery spaces the calls of Machine.Recall after a start: 100,000 leases take 16 s.
const recallEvery = 10 * time.Millisecond

// Config of a Pipeline.
type Config struct {
	// Consensus are the addresses to follow, the own member's first.
	Consensus []string
	// Store is the stable name that consensusd knows this store by.
	Store string
	// SyncEvery and SyncBytes bound what is not synced.
	SyncEvery time.Duration
	SyncBytes int64
}

// slowApply is what etcd calls slow, too.
const slowApply = 100 * time.Millisecond

// Metrics of a Pipeline.
type Metrics struct {
	Entries, Commands, Revisions prometheus.Counter
	Puts, Deletes, SlowApplies   prometheus.Counter
	Ranges, Txns                 prometheus.Counter
	ApplySeconds, CommitSeconds  prometheus.Observer
	SyncSeconds                  prometheus.Observer
	Applied, Synced, Revision    prometheus.Gauge
}

// Deps are what a Pipeline joins.
type Deps struct {
	Dialer  dial.Dialer
	Clock   clock.Clock
	Log     *slog.Logger
	State   *mvcc.State
	Machine *apply.Machine
	Hub     *outcome.Hub
	Ring    *publish.Ring
	Leases  *leasefeed.Feed
	// Synced is called after each checkpoint, before WaitSynced returns.
	Synced  func(engine.Position)
	Metrics Metrics
}

// Pipeline of one store.
type Pipeline struct {
	Config
	Deps

	received chan *consensuspb.DeliverResponse
	wakeSync chan struct{}
	progress chan struct{} // one token: there is progress to report
	member   atomic.Uint64
	// backlog is the commit index that was heard first.
	backlog atomic.Uint64
	synced  atomic.Pointer[syncPoint]
}

// syncPoint is the last checkpoint; next is closed when there is a later one.
type syncPoint struct {
	engine.Position
	next chan struct{}
}

// New returns a Pipeline that does nothing before Run.
func New(c Config, d Deps) *Pipeline {
	p := &Pipeline{
		Config:   c,
		Deps:     d,
		received: make(chan *consensuspb.DeliverResponse, receivedMax),
		wakeSync: make(chan struct{}, 1),
		progress: make(chan struct{}, 1),
	}
	p.synced.Store(&syncPoint{d.State.Rows.Synced(), make(chan struct{})})
	return p
}

// Member is the id of the member whose log is followed first; 0 until it is
// known.
func (p *Pipeline) Member() uint64 { return p.member.Load() }

// CaughtUp tells whether what was committed at the store's start has been applied.
func (p *Pipeline) CaughtUp() bool {
	backlog := p.backlog.Load()
	return backlog != 0 && uint64(p.State.View().Log.Index) >= backlog
}

// Run follows the log until ctx ends; then it makes a checkpoint of what was
// applied. An error says that the store cannot go on.
func (p *Pipeline) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.receive(ctx) })
	g.Go(func() error { return p.apply(ctx) })
	if err := g.Wait(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// apply is the apply loop.
func (p *Pipeline) apply(ctx context.Context) (err error) {
	var running <-chan error // nil unless a checkpoint runs
	defer func() {
		if running != nil {
			err = errors.Join(err, <-running)
		}
		if err == nil {
			err = <-p.checkpoint()
		}
	}()
	tick := p.Clock.Ticker(p.SyncEvery)
	defer tick.Stop()
	recall := time.After(recallEvery)
	for due := false; ; {
		received := p.received
		full := p.State.Rows.Full() || p.State.Rows.Unsynced() >= p.SyncBytes
		if running == nil && (due || full) {
			running, due = p.checkpoint(), false
		} else if full {
			received = nil
		}
		select {
		case r := <-received:
			if err := p.applyResponse(r); err != nil {
				return err
			}
		case <-recall:
			more, err := p.Machine.Recall()
			if err != nil {
				return fmt.Errorf("preload the lease cache: %w", err)
			}
			if recall = nil; more {
				recall = time.After(recallEvery)
			}
		case <-tick.C():
			due = true
		case <-p.wakeSync:
			due = true
		case err := <-running:
			if running = nil; err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// applyResponse applies and tells.
func (p *Pipeline) applyResponse(r *consensuspb.DeliverResponse) error {
	start, began := p.Clock.Now(), time.Now()
	effects, err := p.Machine.Apply(r)
	if err != nil {
		return err
	}
	view := p.Machine.View()
	p.State.Publish(view)
	p.backlog.CompareAndSwap(0, r.Commit)
	p.Hub.Apply(effects.Outcomes, view.Term)
	p.Ring.Add(batchOf(effects, &view, p.State.Auth().Version), effects.Bytes, r.Publish)
	p.Leases.Add(effects, &view)
	p.observe(r, effects, &view, start)
	for _, mark := range effects.Traces {
		trace.Part(mark, "stored", "apply", began)
	}
	token(p.progress)
	return nil
}

func (p *Pipeline) observe(r *consensuspb.DeliverResponse, effects *apply.Effects, view *mvcc.View, start time.Duration) {
	if len(r.Entries) == 0 {
		return
	}
	m := &p.Metrics
	took := p.Clock.Now() - start
	m.ApplySeconds.Observe(took.Seconds())
	if took > slowApply {
		m.SlowApplies.Inc()
	}
	m.Entries.Add(float64(len(r.Entries)))
	m.Commands.Add(float64(len(effects.Outcomes)))
	m.Revisions.Add(float64(len(effects.Revisions)))
	m.Puts.Add(float64(effects.Puts))
	m.Deletes.Add(float64(effects.Deletes))
	m.Ranges.Add(float64(effects.Ranges))
	m.Txns.Add(float64(effects.Txns))
	m.Applied.Set(float64(view.Log.Index))
	m.Revision.Set(float64(view.Revision))
}

// batchOf is the news of what was applied.
func batchOf(e *apply.Effects, v *mvcc.View, auth uint64) *buspb.Batch {
	return &buspb.Batch{
		ClusterId: v.ClusterID, History: v.History.ID, At: v.Log.Proto(), PrevIndex: uint64(e.Prev.Index),
		PrevRevision: e.PrevRevision, Revision: v.Revision, CompactRevision: v.Compact,
		AuthRevision: auth, RaftTerm: uint64(v.Term), Revisions: e.Revisions,
	}
}

// token leaves one token in a channel of one.
func token(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
