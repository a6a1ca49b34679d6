package store

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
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
	// InflightBatchesMax limits the messages with unanswered reads, for each store and kind of floor. Further reads wait
	// and are batched. One slow read keeps its message in flight, so a low limit lets a few slow reads delay all others.
	// The default is 64, with which a store can hold the messages of both kinds.
	InflightBatchesMax int
	// PendingReadsMax bounds the reads that wait for an answer, per store;
	// beyond it Read refuses with errs.ErrTooManyRequests. Default 65536.
	PendingReadsMax int
	// SlowAfter is how long a read waits, within a quarter, before the next store is asked as well. The default is
	// cluster.Patience.
	SlowAfter time.Duration
	// BrokenPause is the pause after every store has failed a read. The default is cluster.RetryPause.
	BrokenPause time.Duration
	// MemoryLimit is the limit of the process for the budget.Allowance of a lease's keys; 0 sets none.
	MemoryLimit int64
}

func (c *ReaderConfig) setDefaults() {
	for _, limit := range []struct {
		value   *int
		initial int
	}{{&c.BatchReadsMax, 1024}, {&c.BatchBytesMax, 1 << 20}, {&c.InflightBatchesMax, 64}, {&c.PendingReadsMax, 65536}} {
		if *limit.value <= 0 {
			*limit.value = limit.initial
		}
	}
	if c.SlowAfter <= 0 {
		c.SlowAfter = cluster.Patience
	}
	if c.BrokenPause <= 0 {
		c.BrokenPause = cluster.RetryPause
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
	// Leadership is that of logid.ID.
	Leadership uint64
}

// FloorAt returns the Floor of a read that must include a log position and a revision.
func FloorAt(at logid.ID, revision int64) Floor {
	return Floor{Index: at.Index, Epoch: at.Epoch, Term: at.Term, Leadership: at.Leadership, Revision: revision}
}

// Position returns the log position of the Floor.
func (f Floor) Position() logid.ID {
	return logid.ID{Epoch: f.Epoch, Index: f.Index, Term: f.Term, Leadership: f.Leadership}
}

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

// Read serves one read at a store that has reached the floor. It fails over as cluster.Ask does, and repeats that until
// ctx ends. It does not modify read, and it may be called before Run.
//
// A Result with a ReadResult comes with the store's error, as etcd's status. If Large is set, the caller must repeat the
// range or the transaction with Scan. Read does that itself for reads of other kinds. Without a ReadResult, the error is that
// of Scan or of ctx, errs.ErrAnswerTooLarge, errs.ErrTooManyRequests or errs.ErrStopped.
func (r *Reader) Read(ctx context.Context, read *storepb.ReadRequest, floor Floor) (Result, error) {
	var first *question
	if member := r.directory.Penalties().First(r.directory.View(), cluster.Stored, r.prefer.Load()); member != 0 {
		first = r.link(member).submit(ctx, read, floor)
	}
	result, err := Result{}, errs.ErrNotReady
	if first != nil { // most reads end here, without a goroutine or a timer of their own
		result, err = first.wait(ctx, first.overdue)
	}
	if cluster.Failed(err) { // also after the end of ctx, because failOver withdraws an overdue read
		if !errors.Is(err, errOverdue) {
			first = nil
		}
		result, err = r.failOver(ctx, first, read, floor)
	}
	if result.GetLarge() && read.Kind != storepb.ReadRequest_RANGE && read.Kind != storepb.ReadRequest_TXN {
		return r.readLarge(ctx, read, floor)
	}
	if err == nil {
		err = errs.FromText(result.Error)
	}
	return result, err
}

// failOver asks all stores for a read. overdue is the same read at a store that may still answer, or nil.
func (r *Reader) failOver(ctx context.Context, overdue *question, read *storepb.ReadRequest, floor Floor) (Result, error) {
	request := cluster.Request{Prefer: r.prefer.Load(), Patience: r.config.SlowAfter}
	var pending atomic.Pointer[question]
	if overdue != nil {
		request.Overdue = overdue.link.member
		pending.Store(overdue)
	}
	for member := request.Overdue; ; request.Overdue = 0 {
		result, err := cluster.Ask(ctx, r.directory, request, func(ctx context.Context, id uint64) (Result, error) {
			if id == member {
				if q := pending.Swap(nil); q != nil {
					return q.wait(ctx, nil)
				}
			}
			return r.link(id).submit(ctx, read, floor).wait(ctx, nil)
		})
		if again, err := r.retry(ctx, err); !again {
			return result, err
		}
	}
}

// retry reports whether all stores should be asked again after an error, and pauses if so. Otherwise it returns the error
// for the caller.
func (r *Reader) retry(ctx context.Context, err error) (bool, error) {
	if !cluster.Failed(err) {
		return false, err
	}
	r.mu.Lock()
	stopped := r.mu.stopped
	r.mu.Unlock()
	if stopped {
		return false, errs.ErrStopped
	}
	err = clock.SleepOrWake(ctx, r.config.BrokenPause, r.directory.Changed())
	return err == nil, err
}

// leaseKeyCopies is the further memory, relative to their size, that a lease's keys take while they are joined, decoded and
// encoded again, possibly as JSON.
const leaseKeyCopies = 4

// readLarge repeats a read as a scan, and joins the pieces. It refuses the keys of a lease that the process has no memory for.
func (r *Reader) readLarge(ctx context.Context, read *storepb.ReadRequest, floor Floor) (result Result, err error) {
	var pieces [][]byte
	memory := budget.NewAllowance(r.config.MemoryLimit)
	req := &storepb.ScanRequest{Read: read, MinIndex: uint64(floor.Index), MinTerm: uint64(floor.Term), Epoch: uint64(floor.Epoch), MinRevision: floor.Revision}
	req.MinLeadership = floor.Leadership
	err = r.Scan(ctx, req, func(c *storepb.ScanChunk) error {
		size := int64(len(c.Kvs))
		if read.Kind == storepb.ReadRequest_LEASE && !memory.Take(size, leaseKeyCopies*size) {
			return errs.ErrAnswerTooLarge
		}
		if pieces = append(pieces, c.Kvs); c.Last {
			result = Result{ReadResult: &storepb.ReadResult{Revision: c.Revision, Body: slices.Concat(pieces...)}, Term: logid.Term(c.RaftTerm)}
		}
		return nil
	})
	return result, err
}

// Scan passes one large range to each, chunk by chunk. Until the first chunk it fails over like Read, but a store's
// heartbeats count as progress. After that it returns any error of the store or of each, because the chunks belong to one
// store's iterator. The fields MinIndex, MinTerm, MinLeadership, Epoch and MinRevision of req are the floor.
func (r *Reader) Scan(ctx context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	open := func(ctx context.Context, c storepb.StoreClient) (storepb.Store_ScanClient, error) {
		return c.Scan(ctx, req)
	}
	var stream *cluster.Stream[storepb.ScanChunk]
	var err error
	for again := true; again; again, err = r.retry(ctx, err) {
		stream, err = cluster.OpenStream(ctx, r.directory, cluster.Request{Prefer: r.prefer.Load(), Long: true}, open)
	}
	for err == nil {
		var chunk *storepb.ScanChunk
		if chunk, err = stream.Recv(); errors.Is(err, io.EOF) {
			return io.ErrUnexpectedEOF
		}
		if err == nil {
			if err = each(chunk); chunk.Last {
				break
			}
		}
	}
	return err
}

// link returns the link to a member's store, which it creates at the first call.
func (r *Reader) link(member uint64) *link {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.mu.links[member]; l != nil {
		return l
	}
	l := newLink(r, member)
	r.mu.links[member] = l
	if l.mu.stopped = r.mu.stopped; r.mu.start != nil && !r.mu.stopped {
		r.mu.start(l)
	}
	return l
}
