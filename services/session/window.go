package session

import (
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/internal/fifo"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/invariant"
)

// window is what a session knows of its commands: those that wait to be sent,
// and those in flight under consecutive numbers.
//
//	answered | first ... cursor ... next-1 | queue
//	          \ in flight: sent at least once    \ no number yet
//
// The current stream has been sent everything in flight below cursor; a new
// stream starts with cursor at first.
type window struct {
	config Config
	metric *metrics
	calls  sync.Pool
	// wake tells the sender that it may find something to send.
	wake chan struct{}
	// ticker drives the outcome loop's check for a stalled store. It is stopped while the session is unused.
	ticker *time.Ticker
	// epoch is the epoch of the session, or 0 while it is unknown. It is set before a session of that epoch opens.
	epoch atomic.Uint64

	mu struct {
		sync.Mutex
		identity identity

		queue      fifo.Queue[*call]
		queueBytes int
		withdrawn  int // abandoned commands that are still in queue

		first         uint64
		inflight      fifo.Queue[slot]
		inflightBytes int
		unanswered    int
		answers       uint64 // commands answered since the start

		stream   proposeStream // the current stream; nil between streams
		cursor   int
		opening  bool                // the current stream has been sent the open
		payloads fifo.Queue[payload] // those of the current stream
		waiting  bool                // the sender found nothing to send

		path path

		drained bool // the leader has read every payload of the current stream
		lone    bool // the last payload had one command
		// callerBatch is the batch that a caller is sending on the current stream, or nil. While it is set, the
		// sender must not use the stream.
		callerBatch *logpb.Batch

		tickingSince time.Time // zero while the ticker is stopped

		evicted bool // an earlier session was evicted
		stopped bool
		failed  bool
		emptied chan struct{}
	}
}

// identity is which session the numbers in flight belong to.
type identity struct {
	// id is 0 until the session is open.
	id     uint64
	nonce  []byte
	sentAt time.Time // of the first proposal to open the session
}

// call is one command and who waits for it.
type call struct {
	command *logpb.Command
	// callerEpoch is auth.Caller.Epoch.
	callerEpoch uint64
	// answered receives once, when outcome and err are set, unless abandoned.
	answered chan struct{}
	outcome  *storepb.Outcome
	err      error
	// timer belongs to the waiter. It is nil until the first wait with a limit.
	timer *time.Timer

	// The rest is guarded by the window.
	place     place
	abandoned bool
}

// wait returns nil when the call is answered, and an error when ctx ends or the limit has passed.
func (c *call) wait(ctx context.Context, limit time.Duration) error {
	var expired <-chan time.Time
	if limit != 0 {
		if c.timer == nil {
			c.timer = time.NewTimer(limit)
		} else {
			c.timer.Reset(limit)
		}
		defer c.timer.Stop()
		expired = c.timer.C
	}
	select {
	case <-c.answered:
		return nil
	case <-expired:
		return context.DeadlineExceeded
	case <-ctx.Done():
		return ctx.Err()
	}
}

// slot is a number in flight. It keeps the command until everything before it
// is answered too, since a new stream must not leave a number out.
type slot struct {
	command *logpb.Command
	// call is nil once it was answered.
	call *call
	// sends counts the payloads that the command went out with.
	sends int
	// sentAt is the time of the first of these payloads.
	sentAt time.Time
	// refused: its outcome says that the session is unknown.
	refused bool
	// unapplied is set if the session was closed before the command was applied.
	unapplied bool
}

type place int

const (
	queued place = iota
	inflight
	done
)

// commandOverhead is what a command costs beside its body: its fields in a
// payload and its memory here, roughly.
const commandOverhead = 32

func cost(c *logpb.Command) int { return len(c.Body) + commandOverhead }

func newWindow(c Config, m *metrics) *window {
	w := &window{config: c, metric: m, wake: make(chan struct{}, 1), ticker: time.NewTicker(c.StallAfter / stallTicks)}
	w.mu.tickingSince = time.Now()
	w.mu.first = 1
	w.mu.identity.nonce = newNonce()
	return w
}

func newNonce() []byte {
	nonce := make([]byte, 16)
	rand.Read(nonce) // never fails
	return nonce
}

// submit adds a command to the queue, and sends it if the session is idle. The mark comes from trace.Mark.
func (w *window) submit(kind logpb.Command_Kind, body []byte, caller auth.Caller, mark []byte) (*call, error) {
	c := w.newCall(kind, body)
	c.command.User, c.command.AuthRevision, c.command.Trace = caller.User, caller.Revision, mark
	c.callerEpoch = caller.Epoch
	stream, batch, err := w.enqueue(c)
	if err != nil {
		return nil, err
	}
	if batch != nil {
		_ = stream.Send(w.encode(batch)) // after a failure, the next stream sends the command again
		w.callerSent(batch)
	}
	return c, nil
}

// enqueue adds a call to the queue. If the session is idle, enqueue returns a batch with the call's command.
// The caller must then send the batch on the returned stream, and call callerSent.
func (w *window) enqueue(c *call) (proposeStream, *logpb.Batch, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.stopped {
		return nil, nil, errs.ErrStopped
	}
	if w.mu.queue.Len()-w.mu.withdrawn >= w.config.QueueCommandsMax || w.mu.queueBytes >= w.config.QueueBytesMax {
		return nil, nil, errs.ErrTooManyRequests
	}
	idle := w.idleLocked()
	w.enqueueLocked(c)
	if !idle {
		w.wakeIfSendableLocked()
		return nil, nil, nil
	}
	w.mu.callerBatch = w.fillLocked(new(logpb.Batch))
	return w.mu.stream, w.mu.callerBatch, nil
}

// idleLocked reports whether a caller may send its own command instead of waking the sender.
//
// Flow control cannot block that caller: gRPC blocks a message only behind earlier messages of the stream,
// and the leader has read all of those. After a payload of several commands, more callers are likely to
// follow, so the sender batches them.
func (w *window) idleLocked() bool {
	streamIsFree := w.mu.stream != nil && w.mu.drained && w.mu.waiting && w.mu.callerBatch == nil
	return streamIsFree && w.mu.lone && w.mu.identity.id != 0 && w.mu.inflight.Len() == 0 && w.mu.queue.Len() == 0
}

// callerSent returns the stream to the sender, unless the stream has been replaced.
func (w *window) callerSent(batch *logpb.Batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.callerBatch == batch {
		w.mu.callerBatch = nil
		w.wakeIfSendableLocked()
	}
}

// enqueueClose adds the session's last command, after stop.
func (w *window) enqueueClose() *call {
	c := w.newCall(logpb.Command_SESSION_CLOSE, nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.enqueueLocked(c)
	w.wakeIfSendableLocked()
	return c
}

func (w *window) newCall(kind logpb.Command_Kind, body []byte) *call {
	c, ok := w.calls.Get().(*call)
	if !ok {
		c = &call{answered: make(chan struct{}, 1)}
	}
	c.command = &logpb.Command{Kind: kind, Body: body}
	return c
}

// recycle takes back a call whose answer was taken.
func (w *window) recycle(c *call) {
	*c = call{answered: c.answered, timer: c.timer}
	w.calls.Put(c)
}

func (w *window) enqueueLocked(c *call) {
	w.mu.queue.Push(c)
	w.mu.queueBytes += cost(c.command)
	w.startTickerLocked()
}

// abandon says that nobody waits for c any more. It tells whether c was answered
// already. A command without a number is withdrawn; one with a number stays in
// flight.
func (w *window) abandon(c *call) (answered bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.place == done {
		return true
	}
	c.abandoned = true
	if c.place == queued {
		w.mu.queueBytes -= cost(c.command)
		c.command = nil
		w.mu.withdrawn++
		w.maybeCompactLocked()
	}
	return false
}

// maybeCompactLocked drops withdrawn commands once they are the most, so that
// callers that give up while nobody leads do not fill the queue.
func (w *window) maybeCompactLocked() {
	if w.mu.withdrawn < 64 || 2*w.mu.withdrawn < w.mu.queue.Len() {
		return
	}
	for range w.mu.queue.Len() {
		if c := w.mu.queue.Pop(); !c.abandoned {
			w.mu.queue.Push(c)
		}
	}
	w.mu.withdrawn = 0
}

func (w *window) identity() identity {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.identity
}

// unansweredAfter is the number after which outcomes are wanted.
func (w *window) unansweredAfter() (identity, uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.identity, w.mu.first - 1
}

// restartTicker starts the ticker, or postpones its next tick by a whole period.
func (w *window) restartTicker() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startTickerLocked()
	w.ticker.Reset(w.config.StallAfter / stallTicks)
}

// startTicker starts the ticker unless it is running.
func (w *window) startTicker() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startTickerLocked()
}

func (w *window) startTickerLocked() {
	if w.mu.tickingSince.IsZero() {
		w.mu.tickingSince = time.Now()
		w.ticker.Reset(w.config.StallAfter / stallTicks)
	}
}

// stopTickerIfUnused stops the ticker if the window is empty and has completed no more than the given number
// of commands. The next command starts the ticker again.
func (w *window) stopTickerIfUnused(answers uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.answers == answers && w.emptyLocked() && !w.awaitsLocked() {
		w.mu.tickingSince = time.Time{}
		w.ticker.Stop()
	}
}

// load returns the number of completed commands, whether a response of a store is due, and when the ticker
// was started. It also updates the gauges.
func (w *window) load() (answers uint64, awaited bool, tickingSince time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.metric.inflight.Set(float64(w.mu.unanswered))
	w.metric.queued.Set(float64(w.mu.queue.Len() - w.mu.withdrawn))
	return w.mu.answers, w.awaitsLocked(), w.mu.tickingSince
}

// awaitsLocked reports whether the session waits for an outcome or for its opening.
func (w *window) awaitsLocked() bool {
	return w.mu.unanswered > 0 || w.mu.identity.id == 0 && w.wantsOpenLocked()
}

// wantsOpenLocked reports whether a session that is not open should be opened now. After an
// eviction this waits for a command. Otherwise idle processes with the same owner name would evict
// each other forever.
func (w *window) wantsOpenLocked() bool { return !w.mu.evicted || w.mu.queue.Len() > 0 }

// wakeIfSendableLocked wakes the sender if it would find something to send.
func (w *window) wakeIfSendableLocked() {
	unsent := w.mu.queue.Len() > 0 || w.mu.cursor < w.mu.inflight.Len()
	if unsent && !w.holdsBackLocked() {
		w.wakeLocked()
	}
}

// wakeLocked wakes the sender if it waits.
func (w *window) wakeLocked() {
	if !w.mu.waiting {
		return
	}
	w.mu.waiting = false
	clock.Wake(w.wake)
}

// answerLocked ends the wait of the call in a slot.
func (w *window) answerLocked(s *slot, o *storepb.Outcome, err error) {
	if s.call == nil {
		return
	}
	w.mu.unanswered--
	w.mu.answers++
	s.call.answer(o, err)
	s.call = nil
}

// answer hands the end to the waiter. The call is the waiter's from then on.
func (c *call) answer(o *storepb.Outcome, err error) {
	c.place = done
	if !c.abandoned {
		c.outcome, c.err = o, err
		c.answered <- struct{}{}
	}
}

// advanceLocked removes the completed commands and payloads from the start of the window.
func (w *window) advanceLocked() {
	for w.mu.inflight.Len() > 0 && w.mu.inflight.At(0).call == nil {
		w.mu.inflightBytes -= cost(w.mu.inflight.Pop().command)
		w.mu.first++
		w.mu.cursor = max(0, w.mu.cursor-1)
	}
	for w.mu.payloads.Len() > 0 && w.mu.payloads.At(0).last < w.mu.first {
		w.mu.path.observe(w.mu.payloads.Pop(), time.Now())
	}
	if w.mu.emptied != nil && w.emptyLocked() {
		close(w.mu.emptied)
		w.mu.emptied = nil
	}
	if invariant.On {
		invariant.Check(w.mu.cursor <= w.mu.inflight.Len() && (w.mu.inflight.Len() > 0 || w.mu.inflightBytes == 0),
			"cursor %d of %d in flight, %d bytes", w.mu.cursor, w.mu.inflight.Len(), w.mu.inflightBytes)
	}
	w.wakeIfSendableLocked()
}

func (w *window) emptyLocked() bool {
	return w.mu.inflight.Len() == 0 && w.mu.queue.Len() == w.mu.withdrawn
}

// stop refuses commands from now on; those that are here go on.
func (w *window) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.stopped = true
}

// waitEmpty waits until every command is answered.
func (w *window) waitEmpty(ctx context.Context) error {
	w.mu.Lock()
	if w.emptyLocked() {
		w.mu.Unlock()
		return nil
	}
	if w.mu.emptied == nil {
		w.mu.emptied = make(chan struct{})
	}
	emptied := w.mu.emptied
	w.mu.Unlock()
	select {
	case <-emptied:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fail answers everything that is left, since nothing will be sent or received
// any more.
func (w *window) fail() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.stopped = true
	for i := range w.mu.inflight.Len() {
		w.answerLocked(w.mu.inflight.At(i), nil, rpctypes.ErrGRPCTimeout)
	}
	w.advanceLocked()
	for w.mu.queue.Len() > 0 {
		if c := w.mu.queue.Pop(); !c.abandoned {
			c.answer(nil, errs.ErrStopped)
		}
	}
	w.mu.withdrawn, w.mu.queueBytes = 0, 0
}
