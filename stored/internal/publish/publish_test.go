package publish

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// indexBus receives the index of each published batch.
type indexBus chan uint64

func (c indexBus) Publish(_ context.Context, b *buspb.Batch) error {
	c <- b.At.Index
	return nil
}

// tickerClock receives a value for each ticker that is started.
type tickerClock struct {
	clock.Manual
	started chan time.Duration
}

func (c *tickerClock) Ticker(d time.Duration) clock.Ticker {
	c.started <- d
	return c.Manual.Ticker(d)
}

func TestOnlyTheChosenStorePublishesAndTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		published, now := make(indexBus, 16), &tickerClock{started: make(chan time.Duration, 16)}
		ring := NewRing(1<<20, 1<<20, &buspb.Batch{At: &logpb.LogID{Epoch: 1}})
		p := &Publisher{Ring: ring, Bus: published, Clock: now, Batches: prometheus.NewCounter(prometheus.CounterOpts{Name: "batches"})}
		go func() { _ = p.Run(t.Context()) }()
		for i, chosen := range []bool{false, false, true, true, false, true} {
			ring.Add(&buspb.Batch{PrevIndex: uint64(i), At: &logpb.LogID{Epoch: 1, Index: uint64(i + 1)}}, 0, chosen)
			synctest.Wait()
			if i < 2 && len(now.started) > 0 {
				t.Fatal("a store that does not publish has started a ticker")
			}
		}
		for range 2 { // the second tick finds the store idle
			now.Advance(HeartbeatEvery)
			synctest.Wait()
		}
		var got []uint64
		for len(published) > 0 {
			got = append(got, <-published)
		}
		if want := []uint64{3, 4, 6, 6}; !slices.Equal(got, want) {
			t.Errorf("published %v, want %v", got, want)
		}
	})
}
