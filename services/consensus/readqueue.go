package consensus

import (
	"context"
	"slices"
	"sync"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// batch holds the reads that arrived between two requests.
type batch struct {
	number  uint64 // counts up from 1
	waiters int    // the reads that have not given up; guarded by queue.mu
	done    chan struct{}

	// These fields are set before done is closed.
	read logid.ID
	term logid.Term
	err  error
}

// queue holds the reads that wait for a read index.
//
// New reads join the open batch. Before each request, the sender seals that batch. The response is valid for all batches
// that were sealed before the request was sent. A batch stays in the queue if a request fails, so the next request covers it.
type queue struct {
	// wake holds a token if the sender may be able to send a request.
	wake chan struct{}

	// mu also guards the requests of the current link.
	mu      sync.Mutex
	open    *batch   // nil if no read has arrived since the last request
	sealed  []*batch // oldest first
	last    uint64   // the number of the newest batch
	full    bool     // the link cannot send another request, so a new read does not wake the sender
	stopped bool
}

// join adds a read to the open batch.
func (q *queue) join() (*batch, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stopped {
		return nil, errs.ErrStopped
	}
	if q.open == nil {
		q.last++
		q.open = &batch{number: q.last, done: make(chan struct{})}
		q.wakeSenderLocked()
	}
	q.open.waiters++
	return q.open, nil
}

// leave removes a read that has given up.
func (q *queue) leave(b *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	b.waiters--
}

// wakeSenderLocked wakes the sender if there is an open batch, and the link has room for its request.
func (q *queue) wakeSenderLocked() {
	if q.open == nil || q.full {
		return
	}
	clock.Wake(q.wake)
}

// unsent counts the reads of the open batch.
func (q *queue) unsent() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.unsentLocked()
}

func (q *queue) unsentLocked() int {
	if q.open == nil {
		return 0
	}
	return q.open.waiters
}

// await waits until any batch has a read. It returns false when ctx ends.
func (q *queue) await(ctx context.Context) bool {
	for ctx.Err() == nil {
		q.mu.Lock()
		q.dropAbandonedLocked()
		waiting := q.open != nil || len(q.sealed) > 0
		q.mu.Unlock()
		if waiting {
			return true
		}
		select {
		case <-q.wake:
		case <-ctx.Done():
		}
	}
	return false
}

// dropAbandonedLocked removes the batches whose reads have all given up.
func (q *queue) dropAbandonedLocked() {
	q.sealed = slices.DeleteFunc(q.sealed, func(b *batch) bool { return b.waiters == 0 })
	if q.unsentLocked() == 0 {
		q.open = nil
	}
}

// sealLocked closes the open batch to new reads. It returns the number of the newest batch.
func (q *queue) sealLocked() uint64 {
	if q.open != nil {
		q.sealed = append(q.sealed, q.open)
		q.open = nil
	}
	return q.last
}

// answerLocked passes a response to the sealed batches whose numbers are at most newest.
func (q *queue) answerLocked(newest uint64, res *consensuspb.ReadIndexResponse) {
	answered := 0
	for _, b := range q.sealed {
		if b.number > newest {
			break
		}
		b.read, b.term = logid.FromProto(res.Read), logid.Term(res.Term)
		close(b.done)
		answered++
	}
	q.sealed = slices.Delete(q.sealed, 0, answered)
}

// stop fails all waiting and all later reads with errs.ErrStopped.
func (q *queue) stop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stopped = true
	q.sealLocked()
	for _, b := range q.sealed {
		b.err = errs.ErrStopped
		close(b.done)
	}
	q.sealed = nil
}
