// Package pace computes a batching delay that keeps batches large while there are many concurrent callers.
//
// Normally a batch consists of the requests that arrived while the previous batch was in flight, which adds
// no delay. With hundreds of callers this is not enough. The callers of a large batch return one by one,
// and the first few start the next batch. The result is a series of small batches, each of which wakes
// every member. So while recent batches were large, a small batch is delayed until most callers have
// returned. PostgreSQL's group commit does the same with commit_delay and commit_siblings.
//
// A lone caller is never delayed, because it may be the only caller that is left after a burst.
//
// Over a long distance, the wait for the previous batch costs too much time. Overlap lets several batches be in flight.
package pace

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// Limits of holding back.
const (
	// crowdMin is the size of batches below which nobody is held back.
	crowdMin = 48
	// batchEnough is the size beyond which a batch saves less than its callers' cores idle.
	batchEnough = 320
	// perCaller is about what a call costs its client and a gateway.
	perCaller = 50 * time.Microsecond
	// holdMax bounds the time from one batch to one that is held back.
	holdMax = 15 * time.Millisecond
	// lookEvery is how often a batch that is held back is counted again.
	lookEvery = time.Millisecond
	// burstGap is the time without a batch of several callers after which a lone caller ends a burst.
	burstGap = 100 * time.Millisecond
)

// Pacer spaces the batches of one sender. The zero value is ready. It is not safe for
// concurrent use.
type Pacer struct {
	// Patient is for callers who are in no hurry: it waits twice as long, and for nearly all.
	Patient bool

	crowd int // the size of the late batches: rises at once, falls slowly
	last  time.Time
}

// Wait returns when the next batch should be sent. The function gathered counts the callers that wait for it.
//
// Wait returns immediately if recent batches were small, or if at most one caller waits. Otherwise it returns
// when most of the recent callers or 320 callers wait, or when ctx ends. It returns at the latest 15 ms after
// the last batch, or 30 ms if Patient is set.
func (p *Pacer) Wait(ctx context.Context, gathered func() int) {
	if p.crowd < crowdMin || gathered() <= 1 {
		return
	}
	most, patience := p.crowd*3/4, time.Duration(1)
	if p.Patient {
		most, patience = p.crowd*15/16, 2
	}
	until := p.last.Add(patience * min(time.Duration(p.crowd)*perCaller, holdMax))
	for gathered() < min(most, batchEnough) && time.Now().Before(until) {
		if clock.Sleep(ctx, min(time.Until(until), patience*lookEvery)) != nil {
			return
		}
	}
}

// Sent notes that a batch of n callers has gone.
func (p *Pacer) Sent(n int) {
	if n <= 1 {
		// During a burst, this is the first caller that has returned, and the others still follow.
		if time.Since(p.last) >= burstGap {
			p.crowd = 0
		}
		return
	}
	if n <= p.crowd/32 {
		p.crowd /= 2 // they have left
	}
	p.crowd, p.last = max(n, (31*p.crowd+n)/32), time.Now()
}
