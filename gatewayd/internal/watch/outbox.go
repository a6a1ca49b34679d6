package watch

import (
	"sync"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
)

// uncountedBytesMax is the cost of the few small responses that the memory of a stream includes.
const uncountedBytesMax = 2 << 10

// outbox is what waits for one client's stream: responses in order, bounded in
// bytes. The hub puts in and never waits; the stream's goroutine takes out.
type outbox struct {
	bytesMax int
	copies   flow.Copies
	call     *flow.Call // counts the responses against the budget

	mu struct {
		sync.Mutex
		filled sync.Cond // the sender waits for responses
		room   sync.Cond // the receiver waits for room

		waiting []response
		bytes   int   // waiting, or taken and not yet sent
		cost    int64 // the memory of these responses
		events  int   // the same; also those put in after the end
		// refused is the size of a response that did not fit; the hub is to be
		// told when it would. 0: none was refused since.
		refused int
		woken   bool // the sender is, or is about to be, for what waits
		ended   bool
		err     error // the status of the stream; once it is set, no response is added
	}
}

func newOutbox(bytesMax int, call *flow.Call) *outbox {
	o := &outbox{bytesMax: bytesMax, call: call, copies: call.Copies()}
	o.mu.filled.L = &o.mu
	o.mu.room.L = &o.mu
	return o
}

// offer puts a response in if it fits, or if nothing else waits. If not, sent
// will say so once when there is room again. Wake, here and below, asks the
// caller to call wake, since the sender may be asleep.
func (o *outbox) offer(r response) (fits, wake bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.bytes > 0 && o.mu.bytes+r.bytes > o.bytesMax {
		o.mu.refused = r.bytes
		return false, false
	}
	return true, o.putLocked(r)
}

// refuseIfHalfFull reports whether more than half of the outbox is used. If so, sent reports when that has changed.
func (o *outbox) refuseIfHalfFull() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.bytes <= o.bytesMax/2 {
		return false
	}
	o.mu.refused = max(o.mu.refused, 1)
	return true
}

// awaitDrain makes sent report when the outbox has become empty.
func (o *outbox) awaitDrain() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.bytes > 0 {
		o.mu.refused = o.bytesMax
	}
}

// hasRoom reports whether the outbox is not full.
func (o *outbox) hasRoom() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.bytes < o.bytesMax
}

// put puts a response in whatever waits. It is for answers to the client's own
// requests. Only cancels are taken while the outbox is full (waitRoom).
func (o *outbox) put(r response) (wake bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.putLocked(r)
}

func (o *outbox) putLocked(r response) (wake bool) {
	o.mu.events += r.events
	if o.mu.err != nil {
		return false
	}
	o.mu.waiting = append(o.mu.waiting, r)
	o.mu.bytes += r.bytes
	o.countLocked(o.copies.Cost(r.bytes, 1))
	if o.mu.woken {
		return false
	}
	o.mu.woken = true
	return true
}

// countLocked changes the cost of the responses. The budget learns only of a cost above uncountedBytesMax.
func (o *outbox) countLocked(change int64) {
	before := max(o.mu.cost, uncountedBytesMax)
	o.mu.cost += change
	if after := max(o.mu.cost, uncountedBytesMax); after != before {
		o.call.Queue(after - before)
	}
}

// wake lets take return what was put in.
func (o *outbox) wake() { o.mu.filled.Signal() }

// take waits for responses and returns all of them, or the stream's status after the last one. It reuses the memory of spent.
func (o *outbox) take(spent []response) ([]response, error) {
	spent = reuse(spent)
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.mu.waiting) == 0 && o.mu.err == nil {
		o.mu.filled.Wait()
	}
	if len(o.mu.waiting) == 0 {
		return nil, o.mu.err
	}
	taken := o.mu.waiting
	o.mu.waiting, o.mu.woken = spent, false
	return taken, nil
}

// sent says that a response has left. Drained is true once after a refusal, when
// the refused response would fit and half of the room is free; ended tells that
// the stream has ended, so that what else was taken need not be sent.
func (o *outbox) sent(r response) (drained, ended bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	full := o.mu.bytes >= o.bytesMax
	o.mu.bytes -= r.bytes
	o.countLocked(-o.copies.Cost(r.bytes, 1+r.absorbed))
	o.mu.events -= r.events
	if full && o.mu.bytes < o.bytesMax {
		o.mu.room.Broadcast()
	}
	if o.mu.refused == 0 || o.mu.bytes > max(0, min(o.bytesMax/2, o.bytesMax-o.mu.refused)) {
		return false, o.mu.ended
	}
	o.mu.refused = 0
	return true, o.mu.ended
}

// waitRoom waits until the outbox is not full. It returns false once the outbox takes no more responses.
func (o *outbox) waitRoom() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.mu.bytes >= o.bytesMax && o.mu.err == nil {
		o.mu.room.Wait()
	}
	return o.mu.err == nil
}

// end makes take return err, once what it returned last has been sent. Only the
// first end counts.
func (o *outbox) end(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.ended {
		return
	}
	o.mu.ended, o.mu.err = true, err
	o.mu.waiting = nil
	o.mu.filled.Broadcast()
	o.mu.room.Broadcast()
}

// finish is like end, but the waiting responses are sent first.
func (o *outbox) finish(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.err == nil {
		o.mu.err = err
		o.mu.filled.Broadcast()
		o.mu.room.Broadcast()
	}
}

// finished reports whether the outbox takes no more responses.
func (o *outbox) finished() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.err != nil
}

// leftover is the number of events that were put in and never sent.
func (o *outbox) leftover() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.events
}
