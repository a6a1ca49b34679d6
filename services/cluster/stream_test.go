package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// pausedStream sends each message after a pause.
type pausedStream struct {
	grpc.ClientStream
	ctx   context.Context
	pause time.Duration
}

func (s pausedStream) Recv() (*int, error) { return new(int), clock.Sleep(s.ctx, s.pause) }

func TestStreamLeavesASilentStoreOnlyForASteadyOne(t *testing.T) {
	for name, c := range map[string]struct {
		paused   []uint64 // the stores that were silent a moment ago
		retained bool
		recovers bool // the ejection ends after one second
		pause    time.Duration
		err      error
		took     time.Duration
	}{
		"one store is steady":               {paused: []uint64{2}, pause: 4 * Patience, err: errs.ErrNotReady, took: Patience},
		"all stores pause":                  {paused: []uint64{2, 3}, pause: 4 * Patience, took: 4 * Patience},
		"the store never returns":           {paused: []uint64{2, 3}, pause: time.Hour, err: errs.ErrNotReady, took: streamSilenceMax},
		"a retained read stays":             {retained: true, pause: 4 * Patience, took: 4 * Patience},
		"a retained read at a frozen store": {retained: true, pause: time.Hour, err: errs.ErrNotReady, took: Patience + retainedEjectionMax},
		"a retained read at a store that recovers": {
			retained: true, recovers: true, pause: time.Hour, err: errs.ErrNotReady, took: retainedWaitMax,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, began := New(Config{}), time.Now()
				all := stores{1: {}, 2: {}, 3: {}}
				d.mu.stores = all
				for _, id := range c.paused {
					all.on(beat{store: all[id], err: errs.ErrNotReady}, began)
					all.on(beat{store: all[id]}, began)
				}
				all.on(beat{store: all[1], err: errs.ErrNotReady}, began)
				d.publish(all.eject(viewOfThree(1, 0)))
				if c.recovers {
					time.AfterFunc(time.Second, func() { d.publish(viewOfThree(1, 0)) })
				}

				s := &Stream[int]{directory: d, member: 1, long: !c.retained, retained: c.retained}
				s.ctx, s.leave = context.WithCancelCause(t.Context())
				s.stream = pausedStream{ctx: s.ctx, pause: c.pause}
				if _, err := s.Recv(); !errors.Is(err, c.err) || time.Since(began) != c.took {
					t.Errorf("got %v after %v", err, time.Since(began))
				}
			})
		})
	}
}
