package session_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/session"
)

// startFarAway returns a session whose entries take a fixed time to commit, after its first command. It needs synctest's clock.
func startFarAway(t *testing.T, commitTime time.Duration, c session.Config) (*session.Session, *memory) {
	m := newMemory(t, 3)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
	m.do(func() { m.mu.hold = true })
	running.Go(func() { m.commitAfter(ctx, commitTime) })
	s, _ := start(t, m, c)
	if err := put(timeout(t), s, "first"); err != nil {
		t.Fatal(err)
	}
	return s, m
}

// commitAfter commits each entry a fixed time after its proposal, until ctx ends.
func (m *memory) commitAfter(ctx context.Context, commitTime time.Duration) {
	var commits sync.WaitGroup
	defer commits.Wait()
	for seen := 0; ctx.Err() == nil; {
		m.mu.Lock()
		for ; seen < len(m.mu.log)+len(m.mu.tail); seen++ {
			commits.Go(func() {
				time.Sleep(commitTime)
				m.do(m.commitOneLocked)
			})
		}
		changed := m.mu.changed
		m.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (m *memory) commitOneLocked() {
	m.mu.log = append(m.mu.log, m.mu.tail[0])
	m.mu.tail = m.mu.tail[1:]
}

func TestFullPayloadsWaitForNoOutcomeOnALongPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const payloadBytes, latency = 4 << 10, 400 * time.Millisecond
		s, _ := startFarAway(t, latency, session.Config{PayloadBytesMax: payloadBytes})
		began := time.Now()
		var wg sync.WaitGroup
		for range 24 {
			wg.Go(func() {
				if err := put(t.Context(), s, strings.Repeat("x", payloadBytes)); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if took := time.Since(began); took != latency {
			t.Errorf("the commands took %v, want one commit time", took)
		}
	})
}

func TestSmallCommandsWaitForNoOutcomeOnALongPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commands, latency = 600, 200 * time.Millisecond
		s, m := startFarAway(t, latency, session.Config{})
		var wg sync.WaitGroup
		for range commands {
			wg.Go(func() {
				began := time.Now()
				err := put(t.Context(), s, "small")
				if took := time.Since(began); err != nil || took > latency*21/20 {
					t.Errorf("after %v: %v", took, err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		wg.Wait()
		m.do(func() {
			if len(m.mu.log) > commands/4 {
				t.Errorf("%d commands took %d entries", commands, len(m.mu.log))
			}
		})
	})
}

func TestLongCommitIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := startFarAway(t, 800*time.Millisecond, session.Config{})
		time.Sleep(time.Minute) // the penalties from before the first measurement end
		for range 3 {
			if err := put(timeout(t), s, "slow"); err != nil || s.Attached() != 1 {
				t.Fatalf("attached to store %d, want the leader's: %v", s.Attached(), err)
			}
		}
	})
}
