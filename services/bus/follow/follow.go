// Package follow implements the bus without a broker. A subscriber reads the change feed directly from one
// store at a time (Store.Follow). Each subscriber costs the store one stream, so this implementation suits
// only a small number of gateways.
package follow

import (
	"context"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Pauses between a feed that ended and the next.
const (
	retryMin = 20 * time.Millisecond
	retryMax = 500 * time.Millisecond
)

// Subscriber is a bus.Subscriber whose subscriptions follow stores from now on.
type Subscriber struct {
	pull   bus.Pull
	limits bus.QueueLimits
}

// New returns a Subscriber that listens at the store that pull chooses.
func New(pull bus.Pull, limits bus.QueueLimits) *Subscriber {
	return &Subscriber{pull: pull, limits: limits}
}

// Subscribe implements bus.Subscriber. The subscription lives until Close,
// whatever becomes of ctx.
func (s *Subscriber) Subscribe(ctx context.Context) (bus.Subscription, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	q := bus.NewQueue(s.limits, func() {
		cancel()
		wg.Wait()
	})
	wg.Go(func() { s.Listen(ctx, func(b *buspb.Batch) { q.Offer(b, bus.SizeOf(b)) }, q.Lapse) })
	return q, nil
}

// Listen implements bus.Listener. It follows one store after another, and reports a lapse after each store.
func (s *Subscriber) Listen(ctx context.Context, onBatch func(*buspb.Batch), onLapse func()) {
	retry := clock.NewBackoff(retryMin, retryMax)
	for ctx.Err() == nil {
		following, cancel := context.WithCancel(ctx)
		feed, err := s.pull(following, logid.ID{})
		if err == nil {
			_ = bus.Each(feed, func(b *buspb.Batch) { // every error is a lapse
				onBatch(b)
				retry.Reset()
			})
			onLapse()
		}
		cancel()
		if retry.Wait(ctx) != nil {
			return
		}
	}
}
