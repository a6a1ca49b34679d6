package bus

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Position is where a receiver stands.
type Position struct {
	At       logid.ID
	Revision int64
	// The rest is news that came with the position; it is zero in a start.
	CompactRevision int64
	AuthRevision    uint64
	AlarmVersion    uint64
	Term            logid.Term
}

// Feed is a lossless stream of batches, as of Store.Follow.
type Feed interface {
	Recv() (*buspb.Batch, error)
}

// Each calls handle for each batch of a Feed, and returns the error that ends the Feed. If the Feed has a method
// Each, that method makes the calls, so that a store in the same process can run handle (see package receive).
func Each(feed Feed, handle func(*buspb.Batch)) error {
	if direct, ok := feed.(interface {
		Each(handle func(*buspb.Batch)) error
	}); ok {
		return direct.Each(handle)
	}
	for {
		b, err := feed.Recv()
		if err != nil {
			return err
		}
		handle(b)
	}
}

// Pull opens a Feed from the position after the given one, at any store; the
// zero position asks from now on, and the feed's first batch then says where
// that is. It ends with ctx. A store that no longer holds the position answers
// errs.ErrFollowBehind (from Pull or the first Recv).
type Pull func(ctx context.Context, after logid.ID) (Feed, error)

// Sink receives the batches of a Reader. Its methods are called one at a time, and only during Run.
// They may wait: the bus meanwhile drops what its queue does not hold, and the
// Reader fetches that afterwards.
type Sink interface {
	// Accept takes the next batch. PrevIndex and PrevRevision are the Sink's position, and the revisions up to there
	// are left out. If Omitted is set, the batch has no events, and only then is Pull set. A batch at the Sink's
	// own position reports a new Raft term.
	Accept(ctx context.Context, b *buspb.Batch) error
	// Reset says that what lies between the Sink's position and p cannot be had
	// as batches: the Sink must fetch the state or the history up to p from a
	// store. The batches after p follow.
	Reset(ctx context.Context, p Position) error
}

// ReaderConfig is what a Reader needs. Zero limits take their defaults.
type ReaderConfig struct {
	// ClusterID whose news is taken; 0 takes the first that comes.
	ClusterID uint64
	// History returns the history to follow; batches of other histories are dropped. May be nil.
	History func() logid.History
	// Start is where the Sink stands; the zero Position begins with a Reset.
	Start      Position
	Subscriber Subscriber
	Pull       Pull
	// Bridge opens a Feed when no store has the batches after since in memory. Its first batch either begins at since
	// and has a summary of the changed keys, or is a heartbeat, which resets the Sink. If Bridge is nil, every such gap
	// resets the Sink. A Reader without a position passes the zero Position.
	Bridge func(ctx context.Context, since Position) (Feed, error)
	// Applied is a position that some store is known to have, by other means than the bus.
	// Without it, a bus that is late but not silent goes unnoticed.
	Applied func() logid.ID
	// Publishing reports whether a working store is chosen to publish. Only then does silence count against the bus.
	// If it is nil, Reader.Silent is always false.
	Publishing func() bool
	// Log; nil discards.
	Log *slog.Logger

	// SilenceMax is how long the bus may say nothing before a store is asked.
	// Default 350 ms: an idle publisher says so every 100 ms.
	SilenceMax time.Duration
	// LagMax is how long the bus may take to bring what is Applied before a store is
	// asked. Default 350 ms.
	LagMax time.Duration
	// AheadBatchesMax and AheadBytesMax bound the batches from beyond a gap that
	// are kept while the gap is filled. Defaults 1024 and 16 MiB.
	AheadBatchesMax int
	AheadBytesMax   int
	// RetryMin and RetryMax bound the pause before a failed pull or subscription
	// is tried again. Defaults 10 ms and 500 ms.
	RetryMin, RetryMax time.Duration
}

func (c *ReaderConfig) setDefaults() {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Bridge == nil {
		c.Bridge = func(ctx context.Context, _ Position) (Feed, error) { return c.Pull(ctx, logid.ID{}) }
	}
	if c.Publishing == nil {
		c.Publishing = func() bool { return false }
	}
	if c.Applied == nil {
		c.Applied = func() logid.ID { return logid.ID{} }
	}
	for _, limit := range []struct {
		value   *time.Duration
		initial time.Duration
	}{
		{&c.SilenceMax, 350 * time.Millisecond},
		{&c.LagMax, 350 * time.Millisecond},
		{&c.RetryMin, 10 * time.Millisecond},
		{&c.RetryMax, 500 * time.Millisecond},
	} {
		if *limit.value <= 0 {
			*limit.value = limit.initial
		}
	}
	if c.AheadBatchesMax <= 0 {
		c.AheadBatchesMax = 1024
	}
	if c.AheadBytesMax <= 0 {
		c.AheadBytesMax = 16 << 20
	}
}

// Reader makes of a bus that may lose, repeat, reorder or stop, and of stores
// that can be asked, one sequence without gaps and repetitions. Bus and pulled
// batches are judged by one rule, so it never matters which brings what.
type Reader struct {
	config ReaderConfig
	log    *slog.Logger
	pulls  atomic.Int64
	// silences counts the consecutive periods of SilenceMax in which a store was publishing and no batch arrived.
	silences atomic.Int64
}

// NewReader returns a Reader that reads nothing before Run.
func NewReader(c ReaderConfig) *Reader {
	c.setDefaults()
	return &Reader{config: c, log: c.Log}
}

// Pulls is how many times a store was asked since the start.
func (r *Reader) Pulls() int64 { return r.pulls.Load() }

// silencesMax is about five seconds with the default SilenceMax, which outlasts a change of the publisher or of the
// NATS server. Periods are counted instead of time, so that a pause of this process is no evidence.
const silencesMax = 15

// Silent reports whether the bus has delivered no batch of this cluster for a long time, although a store was
// publishing. A publisher sends heartbeats while it is idle.
func (r *Reader) Silent() bool { return r.silences.Load() >= silencesMax }

// Run reads until ctx ends or the Sink returns an error. It returns cluster.ErrReplaced if a store shows that
// the Sink has received entries which the cluster has lost. It may be called once.
func (r *Reader) Run(ctx context.Context, sink Sink) error {
	ctx, fail := context.WithCancel(ctx)
	defer fail()
	s := newSequence(r, sink, fail)
	if !s.known {
		s.do(ctx, func() error { s.startPull(ctx); return nil })
	}
	s.wg.Go(func() {
		r.listen(ctx,
			func(b *buspb.Batch) { s.do(ctx, func() error { return s.onBus(ctx, b) }) },
			func() { s.do(ctx, func() error { s.startPull(ctx); return nil }) })
	})
	s.runTimers(ctx)
	s.wg.Wait()
	return cmp.Or(s.err, ctx.Err())
}

// listen passes on the batches and lapses of the bus until ctx ends. It subscribes again when a subscription ends.
func (r *Reader) listen(ctx context.Context, onBatch func(*buspb.Batch), onLapse func()) {
	if listener, ok := r.config.Subscriber.(Listener); ok {
		listener.Listen(ctx, onBatch, onLapse)
		return
	}
	retry := clock.NewBackoff(r.config.RetryMin, r.config.RetryMax)
	for ctx.Err() == nil {
		sub, err := r.config.Subscriber.Subscribe(ctx)
		if err == nil {
			err = forward(ctx, sub, func(b *buspb.Batch) { retry.Reset(); onBatch(b) }, onLapse)
			sub.Close()
		}
		if ctx.Err() != nil {
			return
		}
		r.log.Debug("the change feed subscription ended; resubscribing", "err", err)
		if retry.Wait(ctx) != nil {
			return
		}
	}
}

// forward passes on the batches and lapses of a subscription until the subscription or ctx ends.
func forward(ctx context.Context, sub Subscription, onBatch func(*buspb.Batch), onLapse func()) error {
	for ctx.Err() == nil {
		switch b, err := sub.Recv(ctx); {
		case err == nil:
			onBatch(b)
		case errors.Is(err, ErrLapsed):
			onLapse()
		default:
			return err
		}
	}
	return ctx.Err()
}

// behind tells whether a store said that it no longer holds a position.
func behind(err error) bool { return errors.Is(err, errs.ErrFollowBehind) }
