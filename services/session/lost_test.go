package session_test

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/session"
)

// The search for a lost outcome has asked store 2 and waits for store 3, when member 5 replaces member 2.
func TestMemberIsReplacedDuringTheSearchForAnOutcome(t *testing.T) {
	m := newMemory(t, 5)
	m.do(func() { m.mu.unlisted = 5 })
	s, _ := start(t, m, session.Config{StallAfter: time.Hour})
	ctx := timeout(t)
	err := put(ctx, s, "before")
	if err != nil {
		t.Fatal(err)
	}
	m.do(func() { m.mu.hold = true })
	result := make(chan error, 1)
	go func() { result <- put(ctx, s, "lost") }()
	m.until(t, "a tail", func() bool { return len(m.mu.tail) > 0 })
	m.do(func() {
		m.mu.hold = false
		m.mu.paused[3] = true
		m.settleLocked()
		for _, store := range m.mu.stores {
			clear(store.sessions[s.ID()].outcomes)
		}
	})
	for s.Attached() != 3 {
		err = clock.Sleep(ctx, time.Millisecond)
		if err != nil {
			t.Fatal("the search has not reached store 3")
		}
	}
	var taken int
	m.do(func() {
		m.mu.unlisted = 2
		m.mu.term++
		taken = m.mu.taken
	})
	m.until(t, "a proposal in the new term", func() bool { return m.mu.taken > taken })
	m.do(func() { m.mu.paused[3] = false })

	err = <-result
	if !errors.Is(err, rpctypes.ErrGRPCTimeout) {
		t.Fatalf("got %v, want etcd's timeout", err)
	}
	err = put(ctx, s, "after")
	if err != nil {
		t.Fatal(err)
	}
	requireOnce(t, m, 3)
}
