package session_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/session"
)

func TestStalledLastsAsLongAsTheFault(t *testing.T) {
	for _, state := range []string{"new", "open", "evicted"} {
		t.Run(state, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMemory(t, 3)
				m.do(func() {
					m.mu.hold = state == "new"
					m.mu.endClosed = true
				})
				s, _ := start(t, m, session.Config{})
				expectAfter := func(d time.Duration, want bool, when string) {
					time.Sleep(d)
					if s.Stalled() != want {
						t.Errorf("%s: Stalled is not %t", when, want)
					}
				}
				expectAfter(time.Second, false, "after the start")
				if state == "evicted" {
					m.evict()
				}
				expectAfter(time.Minute, state == "new", "without commands")

				m.do(func() { m.mu.hold = true })
				err := put(timeout(t), s, "held")
				if !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("the put returned %v", err)
				}
				expectAfter(0, true, "after the caller has given up")
				m.do(func() { m.mu.hold = false })
				expectAfter(time.Second, false, "after the fault")
			})
		})
	}
}
