package authn

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const hashTakes = 100 * time.Millisecond // simulated

// hashWithin reports whether a hash of the given duration ends within a client's timeout. A timeout of 0 means none.
func hashWithin(t *testing.T, g *Guard, duration, timeout time.Duration) bool {
	ctx := t.Context()
	if timeout > 0 {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		ctx = limited
	}
	err := g.costly(ctx, func() error {
		time.Sleep(duration)
		return nil
	})
	// clientv3 would repeat the login at once after an early error, and would return any other code to its caller.
	if err != nil && (ctx.Err() == nil || status.Code(err) != codes.DeadlineExceeded) {
		t.Errorf("got %v, want the client's own timeout", err)
	}
	return err == nil && ctx.Err() == nil
}

func withOneHashAtATime(t *testing.T, test func(*testing.T, *Guard)) {
	synctest.Test(t, func(t *testing.T) { test(t, &Guard{hashing: make(chan struct{}, 1)}) })
}

func TestLoginStormMakesProgress(t *testing.T) {
	withOneHashAtATime(t, func(t *testing.T, g *Guard) {
		const clients = 200
		const timeout = 8 * hashTakes
		end := time.Now().Add(clients * hashTakes / 2)
		var admitted atomic.Int64
		var all sync.WaitGroup
		for i := range clients {
			all.Go(func() {
				time.Sleep(time.Duration(i) * timeout / clients)
				for time.Now().Before(end) {
					if hashWithin(t, g, hashTakes, timeout) {
						admitted.Add(1)
						return
					}
				}
			})
		}
		all.Go(func() {
			time.Sleep(2 * timeout)
			if !hashWithin(t, g, hashTakes, 0) {
				t.Error("a client without a deadline was refused")
			}
		})
		all.Wait()
		if admitted.Load() < clients*4/10 {
			t.Errorf("the time of %d hashes has admitted %d clients", clients/2, admitted.Load())
		}
	})
}

func TestLoginsThatCanSucceedAreHashed(t *testing.T) {
	type login struct{ duration, timeout time.Duration }
	slow := login{time.Minute, 0}
	for name, bursts := range map[string][][]login{
		"a short timeout at an idle gateway": {{{hashTakes, 0}}, {{hashTakes, hashTakes + time.Millisecond}}},
		"the last in the queue":              {{{hashTakes, 0}, {hashTakes, 0}, {hashTakes, 3*hashTakes + time.Millisecond}}},
		"a long wait with time to spare":     {{slow, {hashTakes, 0}, {hashTakes, time.Minute + time.Second}, {hashTakes, 0}}},
		"behind a slow hash":                 {{{10 * hashTakes, 0}, {hashTakes, 25 * hashTakes}, {hashTakes, 0}}},
		"a long wait behind a slow hash":     {{{hashTakes, 0}, {30 * hashTakes, 0}, {hashTakes, 50 * hashTakes}, {hashTakes, 0}}},
		"after a slow hash":                  {{slow}, {{hashTakes, time.Second}, {hashTakes, time.Second}, {hashTakes, time.Second}}},
	} {
		withOneHashAtATime(t, func(t *testing.T, g *Guard) {
			for _, burst := range bursts {
				var all sync.WaitGroup
				for i, l := range burst {
					all.Go(func() {
						if !hashWithin(t, g, l.duration, l.timeout) {
							t.Errorf("%s: login %d has failed", name, i)
						}
					})
					synctest.Wait()
				}
				all.Wait()
			}
		})
	}
}

func TestBurstThatFitsItsTimeoutIsHashedInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const parallel = 4
		const rounds = 3
		g := &Guard{hashing: make(chan struct{}, parallel)}
		var all sync.WaitGroup
		for range parallel * rounds {
			all.Go(func() {
				if !hashWithin(t, g, hashTakes, rounds*hashTakes+hashTakes/2) {
					t.Error("a login has failed")
				}
			})
			time.Sleep(time.Millisecond)
		}
		all.Wait()
	})
}
