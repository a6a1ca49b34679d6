package watch

import (
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/load"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Deps is what the hub needs from its gateway. Header, Floor and History are
// required.
type Deps struct {
	// Log is for what an operator should know; nil discards.
	Log *slog.Logger
	// Metrics takes the hub's metrics; nil registers none.
	Metrics prometheus.Registerer
	// Clock times progress and retries; nil is the machine's.
	Clock clock.Clock
	// Load counts the requests and the events of each client; nil counts nothing.
	Load *load.Meter
	// Budget limits the backlogs of all streams together; nil has no limit.
	Budget *flow.Budget

	// Header fills a response's header: cluster, member, raft term, and exactly
	// the revision given, 0 included. The client is about to be told this
	// revision, so the gateway raises its floor to it. It must not block.
	Header func(revision int64) *pb.ResponseHeader
	// Floor is the highest revision that this gateway has answered any client
	// with. It must not block.
	Floor func() int64
	// FirstRevision returns the lowest revision after which a watcher without a start revision may begin, or 0. It may
	// block until ctx ends, and it may be nil.
	FirstRevision func(ctx context.Context) int64
	// History opens the events of a range of keys and revisions at a store,
	// preferring one that has them; see storepb.HistoryRequest. Key and range
	// end are as in etcd's requests. The hub asks again after an error.
	History func(ctx context.Context, r *storepb.HistoryRequest) (HistoryStream, error)
	// Authorize says whether the client of ctx may watch a range, given as the
	// client sent it but for an empty key, which is "\0". Its error's text is
	// the reason that the client sees. Nil allows everything. It may block.
	Authorize func(ctx context.Context, key, rangeEnd []byte) error
	// Rules returns the gateway's latest copy of the users and roles. Recheck returns an error unless the client of ctx may
	// receive an event of a range. Withdrawals returns a number that changes whenever a credential may have become invalid
	// under the same rules. None of them may block. If Rules is nil, a watcher keeps its permission.
	Rules       func() *auth.State
	Recheck     func(ctx context.Context, key, rangeEnd []byte) error
	Withdrawals func() uint64
	// RulesChanged is signaled after each change of Rules.
	RulesChanged <-chan struct{}
	// MayReopen reports whether the client of ctx could open another stream. Nil means that it could. It must not block.
	MayReopen func(ctx context.Context) bool
	// Notes passes the notes of a hand-over between gateways. If it is nil, Shed must not be called.
	Notes Notes
}

// HistoryStream is the answer to a HistoryRequest. Recv returns io.EOF after the
// chunk whose through is the end that was asked for.
type HistoryStream interface {
	Recv() (*storepb.HistoryChunk, error)
}

// Hub serves etcd's Watch and is the bus.Sink that its events come from. It is
// safe for concurrent use.
//
//	New ─▶ Run ─▶ (first Accept or Reset: streams are served) ─▶ ctx ends: streams end
type Hub struct {
	pb.UnimplementedWatchServer

	cfg     Config
	deps    Deps
	metrics *metrics

	requests chan request
	results  chan result
	// tickerStarted wakes Run, so that it waits for the new ticker.
	tickerStarted chan struct{}

	ready     chan struct{} // closed when current is known
	readyOnce sync.Once
	stopping  chan struct{} // closed when Run is about to return
	readers   sync.WaitGroup

	// mu guards the fields below, and all watchers and cohorts.
	mu sync.Mutex

	begun     bool // the rest is known
	epoch     logid.Epoch
	current   int64 // the newest revision that watchers were given
	compact   int64
	ring      ring
	origins   origins
	loginAt   dueTime        // when the last stream with a login was opened
	held      []*buspb.Batch // wait for newer rules
	heldBytes int
	access    access

	streams     map[*stream]struct{}
	index       *index[*watcher]       // the synced watchers
	unsynced    map[*watcher]struct{}  // those that wait for a reader
	early       map[*watcher]struct{}  // those that wait for the change feed
	states      [stateCount]int        // watchers by state
	cohorts     map[*cohort]struct{}   // those that have a reader
	waiting     map[*stream]struct{}   // manual progress to be answered later
	notified    map[*stream]struct{}   // streams with periodic progress
	starved     map[*stream]int64      // streams that wait for room in the budget, with the cost of their next response
	retryAt     dueTime                // no reader starts before
	failing     bool                   // the last read of history failed
	burst       burst                  // of new watchers at old revisions
	lowest      bool                   // chooseCohort's turn
	rand        *rand.Rand             // jitter of progress
	connections map[string]*connection // by the client's address
	toWake      []*connection          // have senders to wake
	dispatch    dispatchState          // memory that dispatch reuses
	runCtx      context.Context        // of the readers
	ticker      clock.Ticker           // nil while no progress notification or retry is pending
}

// dueTime is a time of Deps.Clock.
type dueTime = time.Duration

type requestKind int

const (
	opened requestKind = iota
	created
	canceled
	progressed
	drainedOutbox
	outdated // the stream needs new credentials
	closed
)

// request is what a stream asks of the hub.
type request struct {
	stream *stream
	kind   requestKind
	create *pb.WatchCreateRequest
	denied error
	resume resumption
	// arrival is the gateway's revision when the create request arrived.
	arrival int64
	id      int64
}

// New returns a hub that serves nothing before Run. The caller has validated the flags from which cfg comes.
func New(cfg Config, deps Deps) *Hub {
	if deps.Log == nil {
		deps.Log = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	if deps.Clock == nil {
		deps.Clock = clock.Real()
	}
	return &Hub{
		cfg: cfg, deps: deps, metrics: newMetrics(deps.Metrics),
		requests: make(chan request), results: make(chan result), tickerStarted: make(chan struct{}, 1),
		ready: make(chan struct{}), stopping: make(chan struct{}),
		ring:    ring{bytesMax: cfg.RingBytesMax},
		origins: origins{pending: make(map[int64]map[*watcher]struct{})},
		streams: make(map[*stream]struct{}), index: newIndex[*watcher](), unsynced: make(map[*watcher]struct{}),
		cohorts: make(map[*cohort]struct{}), waiting: make(map[*stream]struct{}), notified: make(map[*stream]struct{}),
		early: make(map[*watcher]struct{}), starved: make(map[*stream]int64),
		connections: make(map[string]*connection),
		access:      access{period: 1, doubts: make(map[*stream]dueTime)},
		rand:        rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
	}
}

// Accept takes the next batch of the change feed, and waits while the hub is busy. A request that follows finds the batch
// there, unless the batch waits for newer users and roles. Accept returns ctx's error, or etcd's "server stopped" once Run
// has ended.
func (h *Hub) Accept(ctx context.Context, b *buspb.Batch) error {
	return h.update(ctx, func() { h.admit(b) })
}

// Reset reports that the batches up to p are unavailable, so watchers read the history up to there. It waits and fails
// as Accept does.
func (h *Hub) Reset(ctx context.Context, p bus.Position) error {
	return h.Accept(ctx, &buspb.Batch{
		At: p.At.Proto(), PrevRevision: p.Revision, Revision: p.Revision, CompactRevision: p.CompactRevision, AuthRevision: p.AuthRevision,
	})
}

// Compacted tells of a compaction ahead of its batch, for the client that asked for it. It
// waits and fails as Accept does.
func (h *Hub) Compacted(ctx context.Context, revision int64) error {
	return h.update(ctx, func() {
		if revision > h.compact {
			h.compactTo(revision)
		}
	})
}

// update runs change on the caller's goroutine, unless the hub has stopped or ctx has ended.
func (h *Hub) update(ctx context.Context, change func()) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-h.stopping:
		return rpctypes.ErrGRPCStopped
	case <-ctx.Done():
		return ctx.Err()
	default:
	}
	change()
	h.settle()
	return nil
}

// settle starts the work that a change has made possible.
func (h *Hub) settle() {
	h.maybeRead()
	h.examineOrigins()
	h.wake()
	h.adjustTicker()
	h.metrics.observe(h)
	if invariant.On {
		h.check()
	}
}

// adjustTicker runs the ticker only while a stream has periodic progress, a watcher waits for a reader, for the budget or
// for a decision on its access, or a burst may be in progress.
func (h *Hub) adjustTicker() {
	needed := len(h.notified) > 0 || len(h.unsynced) > 0 || len(h.starved) > 0 || len(h.access.doubts) > 0 || h.burst.needsTicks()
	switch {
	case needed && h.ticker == nil:
		h.ticker = h.deps.Clock.Ticker(min(tickMax, h.cfg.ProgressInterval/10))
		clock.Wake(h.tickerStarted)
	case !needed && h.ticker != nil:
		h.ticker.Stop()
		h.ticker = nil
	}
}

// post hands a request to the hub; false when the hub has stopped. Nothing is
// queued in between, so a stream whose opening was taken is ended by Run.
func (h *Hub) post(r request) bool {
	select {
	case h.requests <- r:
		return true
	case <-h.stopping:
		return false
	}
}

// Run serves until ctx ends. It then ends every stream with etcd's "server stopped", and returns ctx's error.
func (h *Hub) Run(ctx context.Context) error {
	runCtx, cancel := context.WithCancel(ctx)
	h.mu.Lock()
	h.runCtx = runCtx
	for ctx.Err() == nil {
		h.serveNext(ctx)
		h.settle()
	}
	close(h.stopping) // update changes nothing from here on
	if h.ticker != nil {
		h.ticker.Stop()
	}
	h.mu.Unlock()
	cancel()
	h.endStreams(ctx, daemon.Failed(ctx))
	h.readers.Wait()
	return ctx.Err()
}

// serveNext handles one request, result, timer or change of the rules. The caller holds the lock, which serveNext releases while it waits.
func (h *Hub) serveNext(ctx context.Context) {
	var tick <-chan time.Time
	if h.ticker != nil {
		tick = h.ticker.C()
	}
	handle := func() {}
	h.mu.Unlock()
	select {
	case r := <-h.requests:
		handle = func() { h.onRequest(r) }
	case r := <-h.results:
		handle = func() { h.onResult(r) }
	case <-tick:
		handle = func() { h.onTick(h.deps.Clock.Now()) }
	case <-h.deps.RulesChanged:
		handle = h.onRulesChanged
	case <-h.tickerStarted:
	case <-ctx.Done():
	}
	h.mu.Lock()
	handle()
}

func (h *Hub) onRequest(r request) {
	s := r.stream
	if s.closed {
		return
	}
	switch r.kind {
	case opened:
		h.streams[s] = struct{}{}
		s.connection = h.connectionOf(s.rpc.Context())
		if s.logsIn {
			h.loginAt = s.openedAt
		}
	case created:
		if s.ending == nil { // otherwise the client repeats the request on its next stream
			h.onCreate(s, r.create, r.denied, r.resume, r.arrival)
		}
	case outdated:
		s.ending = r.denied
		h.noteDoubt(s)
	case canceled:
		h.onCancel(s, r.id)
	case progressed:
		h.onProgressRequest(s)
	case drainedOutbox:
		h.onDrained(s)
	case closed:
		h.onClosed(s)
	}
}

func (h *Hub) onClosed(s *stream) {
	s.closed = true
	for _, w := range s.watchers {
		h.forget(w)
	}
	h.metrics.pending.Add(-int64(s.out.leftover()))
	h.leaveConnection(s.connection)
	delete(h.streams, s)
	delete(h.waiting, s)
	delete(h.notified, s)
	delete(h.starved, s)
	delete(h.access.doubts, s)
}
