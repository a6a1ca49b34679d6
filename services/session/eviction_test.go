package session_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/services/session"
)

func TestCommandsInFlightAreRetriedWhenTheStreamEndsWithoutARefusal(t *testing.T) {
	const commands = 3
	m := newMemory(t, 3)
	m.do(func() { m.mu.endClosed = true })
	s, _ := start(t, m, session.Config{PayloadCommandsMax: 1, StallAfter: time.Minute})
	if err := put(timeout(t), s, "first"); err != nil {
		t.Fatal(err)
	}
	evicted := s.ID()
	m.do(func() { m.mu.hold = true })
	var wg sync.WaitGroup
	for i := range commands {
		wg.Go(func() {
			if err := put(timeout(t), s, fmt.Sprint(i)); err != nil {
				t.Error(err)
			}
		})
	}
	m.until(t, "commands in flight", func() bool { return len(m.mu.tail) == commands })
	m.evict()
	waitEvicted(t, s, evicted)
	m.do(func() { m.mu.hold = false })
	wg.Wait()
	requireOnce(t, m, 1+commands)
}

// Two idle processes with the same owner name must not evict each other forever.
func TestIdleSessionReopensOnlyForACommand(t *testing.T) {
	m := newMemory(t, 3)
	m.do(func() { m.mu.endClosed = true })
	idle, _ := start(t, m, session.Config{})
	if err := put(timeout(t), idle, "first"); err != nil {
		t.Fatal(err)
	}
	evicted := idle.ID()
	busy, _ := start(t, m, session.Config{})
	waitEvicted(t, idle, evicted)
	for i := range 100 {
		if err := put(timeout(t), busy, fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	m.do(func() {
		if n := len(m.mu.stores[1].sessions); n != 2 {
			t.Errorf("%d sessions were opened, want 2", n)
		}
	})
	if err := put(timeout(t), idle, "last"); err != nil {
		t.Error(err)
	}
}

func waitEvicted(t *testing.T, s *session.Session, id uint64) {
	t.Helper()
	ctx := timeout(t)
	for tick := time.Tick(time.Millisecond); s.ID() == id; {
		select {
		case <-tick:
		case <-ctx.Done():
			t.Fatal("the session did not notice its eviction")
		}
	}
}
