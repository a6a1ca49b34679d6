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
	"github.com/quartet-kv/quartet/stored/internal/leases"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/publish"
)

// receivedMax is how many responses of Deliver wait to be applied.
const receivedMax = 4

// A commit costs an engine as much as dozens of rows, so a small batch lingers, unless a
// reader waits for it.
const (
	lingerMax      = 20 * time.Millisecond
	lingerBytesMax = 32 << 10
)

// recallEvery spaces the calls of Machine.Recall after a start: 100,000 leases take 16 s.
const recallEvery = 10 * time.Millisecond

// syncPostponeMax is how long after a sync the next one waits for rows that are written behind,
// which it would hurry, unless somebody wants it or SyncBytes are reached.
const syncPostponeMax = 30 * time.Second

// Config of a Pipeline.
type Config struct {
	// Consensus are the addresses to follow, the own member's first.
	Consensus []string
	// Store is the stable name that consensusd knows this store by.
	Store string
	// SyncEvery and SyncBytes bound what is not synced.
	SyncEvery time.Duration
	SyncBytes int64
	// BatchBytesMax bounds the rows that gather while the engine commits.
	BatchBytesMax int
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
	Engine  engine.Engine
	State   *mvcc.State
	Machine *apply.Machine
	Hub     *outcome.Hub
	Ring    *publish.Ring
	Leases  *leases.Feed
	// Behind tells whether the engine is writing rows at leisure.
	Behind func() bool
	// Synced is told of each Sync of the engine, before anybody else.
	Synced func(engine.Position)
	// Busy, unless nil, is told of each large commit.
	Busy    func()
	Metrics Metrics
}

// Pipeline of one store.
type Pipeline struct {
	Config
	Deps

	received chan *consensuspb.DeliverResponse
	commits  chan *apply.Batch
	done     chan error
	// dirty counts the bytes that were committed since the last sync.
	dirty    atomic.Int64
	wakeSync chan struct{}
	progress chan struct{} // one token: there is progress to report
	member   atomic.Uint64
	// backlog is the commit index that was heard first.
	backlog atomic.Uint64
	synced  atomic.Pointer[syncPoint]
}

// syncPoint is the last sync; next is closed when there is a later one.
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
		commits:  make(chan *apply.Batch, 1),
		done:     make(chan error, 1),
		wakeSync: make(chan struct{}, 1),
		progress: make(chan struct{}, 1),
	}
	p.synced.Store(&syncPoint{d.Engine.Synced(), make(chan struct{})})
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

// WaitSynced waits until a stamp is synced.
func (p *Pipeline) WaitSynced(ctx context.Context, stamp engine.Stamp) error {
	if p.State.WaitStamp(ctx, stamp) != nil {
		return ctx.Err()
	}
	for {
		s := p.synced.Load()
		if s.Stamp >= stamp {
			return nil
		}
		token(p.wakeSync)
		select {
		case <-s.next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Run follows the log until ctx ends; then it commits and syncs what was
// applied. An error says that the store cannot go on.
func (p *Pipeline) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.receive(ctx) })
	g.Go(func() error {
		defer close(p.commits)
		return p.apply(ctx)
	})
	g.Go(p.commit)
	g.Go(func() error { return p.sync(ctx) })
	err := g.Wait()
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	if err == nil {
		err = p.syncOnce()
	}
	return err
}

// apply is the apply loop.
func (p *Pipeline) apply(ctx context.Context) error {
	var committing *apply.Batch
	var lingered <-chan time.Time // of the open batch
	due := false
	recall := time.After(recallEvery)
	for {
		bytes, pending := p.Machine.Pending()
		if pending && committing == nil && (due || bytes >= lingerBytesMax) {
			committing, lingered, due = p.Machine.Take(), nil, false
			p.commits <- committing
			continue
		}
		if pending && lingered == nil {
			lingered = time.After(lingerMax)
		}
		received := p.received
		if bytes >= p.BatchBytesMax {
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
				return fmt.Errorf("recall leases: %w", err)
			}
			if recall = nil; more {
				recall = time.After(recallEvery)
			}
		case <-lingered:
			due = true
		case <-p.State.Wanted():
			due = true
		case err := <-p.done:
			if err != nil {
				return fmt.Errorf("commit to the engine: %w", err)
			}
			p.onCommitted(committing)
			committing = nil
		case <-ctx.Done():
			return p.drain(committing)
		}
	}
}

// drain commits what was applied, before the store stops.
func (p *Pipeline) drain(committing *apply.Batch) error {
	for {
		if committing == nil {
			if _, pending := p.Machine.Pending(); !pending {
				return nil
			}
			committing = p.Machine.Take()
			p.commits <- committing
		}
		if err := <-p.done; err != nil {
			return fmt.Errorf("commit to the engine: %w", err)
		}
		p.onCommitted(committing)
		committing = nil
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

func (p *Pipeline) onCommitted(b *apply.Batch) {
	p.Machine.Committed(b)
	p.State.Commit(b.Position, b.Revision)
	if p.dirty.Add(int64(b.Bytes)) >= p.SyncBytes {
		token(p.wakeSync)
	}
}

// commit gives batches to the engine.
func (p *Pipeline) commit() error {
	for b := range p.commits {
		if b.Bytes >= lingerBytesMax && p.Busy != nil {
			p.Busy()
		}
		start := p.Clock.Now()
		err := p.Engine.Commit(b.Position, b.Rows)
		p.Metrics.CommitSeconds.Observe((p.Clock.Now() - start).Seconds())
		p.done <- err
		if err != nil {
			return fmt.Errorf("commit to the engine: %w", err)
		}
	}
	return nil
}

// sync makes the engine durable from time to time.
func (p *Pipeline) sync(ctx context.Context) error {
	tick := p.Clock.Ticker(p.SyncEvery)
	defer tick.Stop()
	for last := p.Clock.Now(); ; {
		select {
		case <-tick.C():
			if p.Behind() && p.Clock.Now()-last < syncPostponeMax {
				continue
			}
		case <-p.wakeSync:
		case <-ctx.Done():
			return nil
		}
		if err := p.syncOnce(); err != nil {
			return err
		}
		last = p.Clock.Now()
	}
}

func (p *Pipeline) syncOnce() error {
	committed := p.State.Committed().Position
	if last := p.synced.Load(); last.Position == committed {
		return nil
	}
	p.dirty.Store(0)
	start := p.Clock.Now()
	pos, err := p.Engine.Sync()
	if err != nil {
		return fmt.Errorf("sync the engine: %w", err)
	}
	p.Synced(pos)
	p.Metrics.SyncSeconds.Observe((p.Clock.Now() - start).Seconds())
	p.Metrics.Synced.Set(float64(pos.Log.Index))
	close(p.synced.Swap(&syncPoint{pos, make(chan struct{})}).next)
	token(p.progress)
	return nil
}

// token leaves one token in a channel of one.
func token(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
