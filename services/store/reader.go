package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
)

// ReaderConfig says which store to read and how much to ask at a time. Zero
// limits take their defaults.
type ReaderConfig struct {
	// Prefer is the member whose store is asked first, until Reader.Prefer.
	Prefer uint64
	// BatchReadsMax and BatchBytesMax bound one message of questions; a single
	// question may exceed the bytes. Defaults 1024 and 1 MiB.
	BatchReadsMax int
	BatchBytesMax int
	// InflightBatchesMax bounds the messages that are not answered, per store
	// and kind of floor: while that many are under way, reads gather. Default 8.
	InflightBatchesMax int
	// PendingReadsMax bounds the reads that wait for an answer, per store;
	// beyond it Read refuses with errs.ErrTooManyRequests. Default 65536.
	PendingReadsMax int
	// SlowAfter is how long a store may take before another one is asked the
	// same, to a quarter; it is then avoided for as long, and for longer each time
	// that it does not answer at all. Default 750 ms, so that it is left within a second.
	SlowAfter time.Duration
	// BrokenPause is how long a store is avoided after its stream broke; default
	// 100 ms.
	BrokenPause time.Duration
}

func (c *ReaderConfig) setDefaults() {
	for _, limit := range []struct {
		value   *int
		initial int
	}{{&c.BatchReadsMax, 1024}, {&c.BatchBytesMax, 1 << 20}, {&c.InflightBatchesMax, 8}, {&c.PendingReadsMax, 65536}} {
		if *limit.value <= 0 {
			*limit.value = limit.initial
		}
	}
	if c.SlowAfter <= 0 {
		c.SlowAfter = 750 * time.Millisecond
	}
	if c.BrokenPause <= 0 {
		c.BrokenPause = 100 * time.Millisecond
	}
}

// Floor is what a read must not answer below.
type Floor struct {
	// Index is the position that the store must have applied, in Epoch; 0 asks
	// for nothing (a serializable read).
	Index logid.Index
	Epoch logid.Epoch
	// Revision that the asker has answered with already.
	Revision int64
	// Term is the term of the entry at Index, or 0 if it is unknown.
	Term logid.Term
}

// FloorAt returns the Floor of a read that must include a log position and a revision.
func FloorAt(at logid.ID, revision int64) Floor {
	return Floor{Index: at.Index, Epoch: at.Epoch, Term: at.Term, Revision: revision}
}

// Position returns the log position of the Floor.
func (f Floor) Position() logid.ID { return logid.ID{Epoch: f.Epoch, Index: f.Index, Term: f.Term} }

// Result is the answer to one read.
type Result struct {
	*storepb.ReadResult
	// Term is the highest raft term that the store has seen.
	Term logid.Term
	// Member whose store answered; 0 for a large answer.
	Member uint64
}

// Reader asks stores small questions, many per message, on one stream per
// store. Reads that differ in what they wait for (serializable or not) never
// share a message.
type Reader struct {
	config    ReaderConfig
	directory *cluster.Directory
	log       *slog.Logger
	prefer    atomic.Uint64

	mu struct {
		sync.Mutex
		links   map[uint64]*link
		start   func(*link) // nil before Run
		stopped bool
	}
}

// NewReader returns a Reader that asks nothing before Run. A nil log discards.
func NewReader(c ReaderConfig, d *cluster.Directory, log *slog.Logger) *Reader {
	c.setDefaults()
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	r := &Reader{config: c, directory: d, log: log}
	r.Prefer(c.Prefer)
	r.mu.links = make(map[uint64]*link)
	return r
}

// Prefer changes the member whose store is asked first; 0 is whoever leads.
func (r *Reader) Prefer(member uint64) { r.prefer.Store(member) }

// Run carries reads until ctx ends, and returns ctx's error. It is called once.
func (r *Reader) Run(ctx context.Context) error {
	var links sync.WaitGroup
	start := func(l *link) { links.Go(func() { l.run(ctx) }) }
	r.mu.Lock()
	r.mu.start = start
	for _, l := range r.mu.links {
		start(l)
	}
	r.mu.Unlock()

	<-ctx.Done()
	r.mu.Lock()
	r.mu.stopped = true // no link starts from here on
	r.mu.Unlock()
	links.Wait()
	return ctx.Err()
}

// Read answers one question at a store that has reached the floor. It asks the
// preferred store first and the others when that one breaks, is not ready or is
// slow, until ctx ends (ctx's error). It sets read's id in a copy.
//
// A Result with a ReadResult comes with the error that the store named, as the
// status that etcd answers with; Large says that a range must be asked of Scan, which is done
// here for other reads. Without a ReadResult the error is that Scan's, ctx's, errs.ErrTooManyRequests or
// errs.ErrStopped. It may be called before Run.
func (r *Reader) Read(ctx context.Context, read *storepb.ReadRequest, floor Floor) (Result, error) {
	var tried []uint64
	for {
		changed := r.directory.Changed()
		l, err := r.pick(tried)
		if err != nil {
			return Result{}, err
		}
		if l == nil {
			tried = tried[:0]
			if err := clock.SleepOrWake(ctx, r.config.BrokenPause/4, changed); err != nil {
				return Result{}, err
			}
			continue
		}
		result, err := l.ask(ctx, read, floor)
		if result.GetLarge() && read.Kind != storepb.ReadRequest_RANGE {
			return r.readLarge(ctx, read, floor)
		}
		if !errors.Is(err, errAskAnother) {
			return result, err
		}
		tried = append(tried, l.member)
	}
}

func (r *Reader) readLarge(ctx context.Context, read *storepb.ReadRequest, floor Floor) (result Result, err error) {
	var pieces [][]byte
	req := &storepb.ScanRequest{Read: read, MinIndex: uint64(floor.Index), MinTerm: uint64(floor.Term), Epoch: uint64(floor.Epoch), MinRevision: floor.Revision}
	err = r.Scan(ctx, req, func(c *storepb.ScanChunk) error {
		if pieces = append(pieces, c.Kvs); c.Last {
			result = Result{ReadResult: &storepb.ReadResult{Revision: c.Revision, Body: slices.Concat(pieces...)}, Term: logid.Term(c.RaftTerm)}
		}
		return nil
	})
	return result, err
}

// Scan sends one large range to each, chunk by chunk, from the preferred store
// or, if that fails or is stuck before its first chunk, from another one. A
// failure after the first chunk is returned, and so is each's own error: the chunks belong to
// one store's iterator. Req.MinIndex, MinTerm, Epoch and MinRevision are the floor.
func (r *Reader) Scan(ctx context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
	var tried []uint64
	for tries := 0; ; {
		changed := r.directory.Changed()
		l, err := r.pick(tried)
		if err != nil {
			return err
		}
		if l == nil {
			tried = tried[:0]
			if err := clock.SleepOrWake(ctx, r.config.BrokenPause, changed); err != nil {
				return err
			}
			continue
		}
		// To begin anew helps only at another store, and not when all are slow.
		tries++
		began, err := r.scan(ctx, l, tries < len(r.directory.View().Members), req, each)
		if began || err == nil || !storeFailed(err) || ctx.Err() != nil {
			return err
		}
		r.log.Debug("a scan failed; retrying at another store", "member", l.member, "err", err)
		tried = append(tried, l.member)
	}
}

func (r *Reader) scan(ctx context.Context, l *link, doubt bool, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) (began bool, err error) {
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	doubting, trust := context.WithCancel(ctx)
	defer trust()
	var settled atomic.Bool // by the first chunk or by leaving, never both
	go func() {
		if doubt && l.stuck(doubting) && !settled.Swap(true) {
			leave(errs.ErrNotReady)
		}
	}()
	var waited atomic.Int64
	go func() {
		if r.abandoned(ctx, l.member, &waited) {
			leave(errs.ErrNotReady)
		}
	}()
	client, err := r.directory.StoreBulk(l.member)
	if err != nil {
		return false, err
	}
	stream, err := client.Scan(ctx, req)
	if err != nil {
		return false, cmp.Or(context.Cause(ctx), err)
	}
	for {
		waited.Store(0)
		chunk, err := stream.Recv()
		waited.Store(math.MinInt64) // the time that each takes is not the store's
		if !began && settled.Swap(true) {
			return false, errs.ErrNotReady
		}
		trust()
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return began, cmp.Or(context.Cause(ctx), err)
		}
		began = true
		if err := each(chunk); err != nil || chunk.Last {
			return began, err
		}
	}
}

// abandoned adds the time that passes to waited. It reports true when that has come to SlowAfter
// at a store that is ejected, false when ctx ends. One that is behind but sends is borne with.
func (r *Reader) abandoned(ctx context.Context, member uint64, waited *atomic.Int64) bool {
	for clock.Sleep(ctx, probeEvery) == nil {
		if time.Duration(waited.Add(int64(probeEvery))) >= r.config.SlowAfter && r.directory.View().StoreEjected(member) {
			return true
		}
	}
	return false
}

// pick chooses the store to ask next: the preferred one, then the others in
// turn, those that are avoided last, none that is ejected. Nil when all were tried or none is known.
func (r *Reader) pick(tried []uint64) (*link, error) {
	view := r.directory.View()
	first := r.prefer.Load()
	if first == 0 {
		first = view.Leader
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.stopped {
		return nil, errs.ErrStopped
	}
	if m, known := view.Member(first); known && !m.StoreEjected && !slices.Contains(tried, first) {
		if l := r.linkLocked(first); !l.avoided() {
			return l, nil
		}
	}
	var last *link
	for _, m := range view.Members {
		if slices.Contains(tried, m.Id) || m.Learner || m.StoreEjected {
			continue
		}
		l := r.linkLocked(m.Id)
		if !l.avoided() {
			return l, nil
		}
		last = l
	}
	return last, nil
}

func (r *Reader) linkLocked(member uint64) *link {
	if l := r.mu.links[member]; l != nil {
		return l
	}
	l := newLink(r, member)
	r.mu.links[member] = l
	if r.mu.start != nil {
		r.mu.start(l)
	}
	return l
}
