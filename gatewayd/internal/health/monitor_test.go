package health

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// delayedIndex returns a read index after a round trip.
type delayedIndex struct{ roundTrip atomic.Int64 }

func (d *delayedIndex) Wait(ctx context.Context) (logid.ID, logid.Term, error) {
	return logid.ID{Index: 1}, 1, clock.Sleep(ctx, time.Duration(d.roundTrip.Load()))
}

func TestHealthAndStalenessAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var index delayedIndex
		var cacheStalls atomic.Bool
		m := NewMonitor(Config{
			Edge: rpc.New(rpc.Config{RequestTimeout: 5 * time.Second}), Index: &index, Election: time.Second, Period: time.Second,
			AfterFailure: func(context.Context, time.Duration) {}, Log: slog.New(slog.DiscardHandler),
		})
		s := &Staleness{Limit: StalenessMin}
		go m.Run(t.Context())
		go s.Follow(t.Context(), m, func(ctx context.Context, _ logid.ID) bool {
			return !cacheStalls.Load() || clock.Sleep(ctx, time.Hour) == nil
		})
		for _, c := range []struct {
			roundTrip                       time.Duration
			cacheStalls, healthy, tolerable bool
		}{
			{time.Hour, false, false, false},
			{time.Millisecond, false, true, true},
			{1500 * time.Millisecond, false, false, true},
			{time.Millisecond, true, true, false},
		} {
			index.roundTrip.Store(int64(c.roundTrip))
			cacheStalls.Store(c.cacheStalls)
			time.Sleep(20 * time.Second)
			if m.ReachesQuorum() != c.healthy || s.Tolerable() != c.tolerable {
				t.Errorf("%+v: healthy is %v, and tolerable is %v", c, m.ReachesQuorum(), s.Tolerable())
			}
		}
	})
}
