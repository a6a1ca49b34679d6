package store

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/receive"
)

// errOverdue ends the wait for a read that its store may still answer.
var errOverdue = errors.New("store: the read is overdue")

// slowTicks is how many ticks of a link's clock make SlowAfter.
const slowTicks = 4

// link is a Reader's stream to one store.
//
// A caller that finds the link idle sends its own read. Within one process, the store then evaluates a get from
// memory and delivers the result on the caller's goroutine (see package receive). All other reads are queued, and
// the sender goroutine sends them in batches.
type link struct {
	reader *Reader
	member uint64
	calls  sync.Pool
	wake   chan struct{}
	// ticker drives the check for slow reads. It is stopped while the link is unused.
	ticker *time.Ticker

	mu struct {
		sync.Mutex
		stopped bool
		id      uint64
		pending map[uint64]*question // sent and queued
		lanes   [2]lane
		// canceled has the IDs of sent reads that were withdrawn, until the sender reports them to the store.
		canceled []uint64
		tick     int
		waiting  bool // the sender found nothing to send

		stream        storepb.Store_ReadClient // nil while no sender runs
		lone          bool                     // the last batch of the current stream had one read
		callerSending bool                     // a caller is sending its own read, so the sender must not use the stream

		ticking bool
		used    bool // a read has arrived since the last tick
	}
}

// lane holds the questions of one kind of floor: 0 serializable, 1 not. They do
// not share messages, so that a serializable read never waits for a position.
type lane struct {
	queue   []*question
	batches int // sent and not answered
}

// question is one read at one store. It is answered once.
type question struct {
	link    *link
	request *storepb.ReadRequest
	floor   Floor
	tick    int
	batch   *int // questions of its message that are not answered; nil while queued
	lane    *lane
	done    chan struct{}
	overdue chan struct{} // receives at each tick after SlowAfter
	result  Result
	err     error
}

func newLink(r *Reader, member uint64) *link {
	l := &link{reader: r, member: member, wake: make(chan struct{}, 1), ticker: time.NewTicker(r.config.SlowAfter / slowTicks)}
	l.ticker.Stop()
	l.mu.pending = make(map[uint64]*question)
	return l
}

// submit sends or queues a read. The caller must wait for the result.
func (l *link) submit(ctx context.Context, read *storepb.ReadRequest, floor Floor) *question {
	q, ok := l.calls.Get().(*question)
	if !ok {
		q = &question{link: l, done: make(chan struct{}, 1), overdue: make(chan struct{}, 1)}
	}
	q.request = &storepb.ReadRequest{Kind: read.Kind, Body: read.Body, User: read.User, AuthRevision: read.AuthRevision}
	q.floor = floor
	if err := ctx.Err(); err != nil {
		q.answer(Result{}, err)
	} else if stream, batch, err := l.enqueue(q); err != nil {
		q.answer(Result{}, err)
	} else if batch != nil {
		_ = stream.Send(batch) // after a failure, run fails the read
		l.callerSent()
	}
	return q
}

// wait returns the store's response. It returns errOverdue if overdue receives first, and the caller must then wait again.
// After any other result, q must not be used.
func (q *question) wait(ctx context.Context, overdue <-chan struct{}) (Result, error) {
	l := q.link
	select {
	case <-q.done:
	case <-overdue:
		return Result{}, errOverdue
	case <-ctx.Done():
		if l.withdraw(q.request.Id) {
			return Result{}, ctx.Err()
		}
		<-q.done
	}
	result, err := q.result, q.err
	if len(q.overdue) == 0 {
		*q = question{link: l, done: q.done, overdue: q.overdue}
		l.calls.Put(q)
	}
	if text := result.GetError(); text == notReady || text == stopped {
		return Result{}, errs.ErrNotReady
	}
	return result, err
}

var notReady, stopped = errs.Text(errs.ErrNotReady), errs.Text(errs.ErrStopped)

// enqueue numbers a read and adds it to its lane. If the link is idle, enqueue returns a batch with the read.
// The caller must then send the batch on the returned stream, and call callerSent.
func (l *link) enqueue(q *question) (storepb.Store_ReadClient, *storepb.ReadBatch, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.stopped {
		return nil, nil, errs.ErrStopped
	}
	if len(l.mu.pending) >= l.reader.config.PendingReadsMax {
		return nil, nil, errs.ErrTooManyRequests
	}
	idle := l.idleLocked()
	l.mu.id++
	q.request.Id, q.tick = l.mu.id, l.mu.tick
	q.lane = &l.mu.lanes[0]
	if q.floor.Index > 0 {
		q.lane = &l.mu.lanes[1]
	}
	l.mu.pending[l.mu.id] = q
	q.lane.queue = append(q.lane.queue, q)
	l.mu.used = true
	if !l.mu.ticking {
		l.mu.ticking = true
		l.mu.tick++ // the start counts as a tick, so this read is slow after exactly SlowAfter
		l.ticker.Reset(l.reader.config.SlowAfter / slowTicks)
	}
	if !idle {
		l.wakeIfSendableLocked()
		return nil, nil, nil
	}
	l.mu.callerSending = true
	return l.mu.stream, q.lane.take(&l.reader.config), nil
}

// idleLocked reports whether a caller may send its own read instead of waking the sender.
//
// Flow control cannot block that caller: gRPC blocks a message only behind earlier messages of the stream,
// and the store has responded to all of those. After a batch of several reads, more callers are likely to
// follow, so the sender batches them.
func (l *link) idleLocked() bool {
	return l.mu.lone && l.mu.waiting && !l.mu.callerSending && len(l.mu.pending) == 0
}

// callerSent returns the stream to the sender.
func (l *link) callerSent() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.callerSending = false
	l.wakeIfSendableLocked()
}

// withdraw forgets a question whose asker has gone; false if it was answered.
// Its place in a message stays counted until that is answered.
func (l *link) withdraw(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	q, ok := l.mu.pending[id]
	if !ok {
		return false
	}
	l.dropLocked(id, q)
	return true
}

// dropLocked takes a question out of the queue. If the question was sent, dropLocked leaves a stand-in for it in its
// message, and cancels it at the store.
func (l *link) dropLocked(id uint64, q *question) {
	if q.batch != nil {
		l.mu.pending[id] = &question{batch: q.batch, lane: q.lane, tick: q.tick}
		l.mu.canceled = append(l.mu.canceled, id)
		l.wakeIfSendableLocked()
		return
	}
	delete(l.mu.pending, id)
	for i, other := range q.lane.queue {
		if other == q {
			q.lane.queue = append(q.lane.queue[:i], q.lane.queue[i+1:]...)
			return
		}
	}
}

// sendableLocked returns a lane from which the sender can send a batch now, or nil.
func (l *link) sendableLocked() *lane {
	if l.mu.callerSending {
		return nil
	}
	for i := range l.mu.lanes {
		if a := &l.mu.lanes[i]; len(a.queue) > 0 && a.batches < l.reader.config.InflightBatchesMax {
			return a
		}
	}
	return nil
}

// cancelsLocked reports whether the sender can send cancellations now.
func (l *link) cancelsLocked() bool { return len(l.mu.canceled) > 0 && !l.mu.callerSending }

// wakeIfSendableLocked wakes the sender if it waits and would find something to send.
func (l *link) wakeIfSendableLocked() {
	if !l.mu.waiting || (l.sendableLocked() == nil && !l.cancelsLocked()) {
		return
	}
	l.mu.waiting = false
	clock.Wake(l.wake)
}

// run opens a stream whenever there is something to ask, until ctx ends.
func (l *link) run(ctx context.Context) {
	defer l.stop()
	for l.waitQuestion(ctx) {
		err := l.stream(ctx)
		if ctx.Err() != nil {
			return
		}
		l.reader.log.Debug("read stream ended", "member", l.member, "err", err)
		l.reader.directory.Penalties().Add(cluster.Stored, l.member)
		l.failAll(errs.ErrNotReady)
	}
}

func (l *link) waitQuestion(ctx context.Context) bool {
	for {
		l.mu.Lock()
		some := len(l.mu.lanes[0].queue)+len(l.mu.lanes[1].queue) > 0
		l.mu.waiting = !some
		l.mu.Unlock()
		if some {
			return ctx.Err() == nil
		}
		select {
		case <-l.wake:
		case <-ctx.Done():
			return false
		}
	}
}

// stream carries reads on one stream until it ends. If the store is ejected, its reads become overdue at once, and the
// stream ends when no caller waits for it.
func (l *link) stream(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	client, err := l.reader.directory.Store(l.member)
	if err != nil {
		return err
	}
	ended := make(chan error, 1)
	wg.Go(func() {
		stream, err := client.Read(ctx) // waits for a connection, while questions grow old
		if err == nil {
			wg.Go(func() { l.send(ctx, stream) })
			err = receive.Each(stream, l.onResults)
		}
		ended <- err
	})
	for {
		changed := l.reader.directory.Changed()
		if l.reader.directory.View().StoreEjected(l.member) && l.markOverdue(0) == 0 {
			return errs.ErrNotReady
		}
		select {
		case err := <-ended:
			return err
		case <-changed:
		case <-l.ticker.C:
			l.onTick()
			l.markOverdue(slowTicks + 1)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *link) setStream(stream storepb.Store_ReadClient) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.stream, l.mu.lone = stream, false
}

// send is the sender. Until the stream ends, it sends the reads that their callers do not send themselves.
func (l *link) send(ctx context.Context, stream storepb.Store_ReadClient) {
	l.setStream(stream)
	defer l.setStream(nil)
	for ctx.Err() == nil {
		runtime.Gosched() // let those who are about to ask do it now
		batch := l.gather()
		if batch != nil {
			if stream.Send(batch) != nil {
				return // the receiver knows why
			}
			continue
		}
		select {
		case <-l.wake:
		case <-ctx.Done():
		}
	}
}

// gather returns the next message of cancellations or of reads, or nil if there is nothing to send.
func (l *link) gather() *storepb.ReadBatch {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cancelsLocked() {
		batch := &storepb.ReadBatch{Canceled: l.mu.canceled}
		l.mu.canceled, l.mu.waiting = nil, false
		return batch
	}
	a := l.sendableLocked()
	l.mu.waiting = a == nil
	if a == nil {
		return nil
	}
	batch := a.take(&l.reader.config)
	l.mu.lone = len(batch.Reads) == 1
	return batch
}

// take makes a message of the head of the queue. Its floor is the highest of its
// questions', which arrived together.
func (a *lane) take(c *ReaderConfig) *storepb.ReadBatch {
	b := &storepb.ReadBatch{Epoch: uint64(a.queue[0].floor.Epoch)}
	n, size := 0, 0
	for _, q := range a.queue {
		size += len(q.request.Body) + 16
		if n == c.BatchReadsMax || n > 0 && (size > c.BatchBytesMax || uint64(q.floor.Epoch) != b.Epoch) {
			break
		}
		if uint64(q.floor.Index) > b.MinIndex { // the store checks that it has this very entry
			b.MinIndex, b.MinTerm, b.MinLeadership = uint64(q.floor.Index), uint64(q.floor.Term), q.floor.Leadership
		}
		b.MinRevision = max(b.MinRevision, q.floor.Revision)
		n++
	}
	a.batches++
	left := n
	b.Reads = make([]*storepb.ReadRequest, n)
	for i, q := range a.queue[:n] {
		b.Reads[i] = q.request
		q.batch = &left
	}
	rest := copy(a.queue, a.queue[n:])
	clear(a.queue[rest:])
	a.queue = a.queue[:rest]
	return b
}

func (l *link) onResults(results *storepb.ReadResults) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range results.Results {
		q, ok := l.mu.pending[r.Id]
		if !ok || q.batch == nil {
			continue
		}
		delete(l.mu.pending, r.Id)
		if *q.batch--; *q.batch == 0 {
			q.lane.batches--
		}
		q.answer(Result{ReadResult: r, Term: logid.Term(results.RaftTerm), Member: l.member}, nil)
	}
	l.wakeIfSendableLocked()
	return nil
}

// answer ends a question, unless it is the stand-in of one that was dropped.
func (q *question) answer(r Result, err error) {
	if q.done != nil {
		q.result, q.err = r, err
		q.done <- struct{}{}
	}
}

// onTick counts a tick. It stops the ticker after a whole period without reads.
func (l *link) onTick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.used && len(l.mu.pending) == 0 {
		l.mu.ticking = false
		l.ticker.Stop()
	}
	l.mu.used = false
	l.mu.tick++
}

// markOverdue notifies the callers whose reads are at least the given number of ticks old, and returns how many there are.
func (l *link) markOverdue(ticks int) (marked int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, q := range l.mu.pending {
		if q.done != nil && l.mu.tick-q.tick >= ticks {
			marked++
			clock.Wake(q.overdue)
		}
	}
	return marked
}

// failAll ends every question, sent or not.
func (l *link) failAll(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, q := range l.mu.pending {
		q.answer(Result{}, err)
	}
	clear(l.mu.pending)
	l.mu.lanes, l.mu.canceled = [2]lane{}, nil
}

func (l *link) stop() {
	l.mu.Lock()
	l.mu.stopped = true
	l.ticker.Stop()
	l.mu.Unlock()
	l.failAll(errs.ErrStopped)
}
