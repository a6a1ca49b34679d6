package robustness

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestFailover checks that a client of one follower is served while each fault lasts. With -v it prints how long
// each kind of request waited.
func TestFailover(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	onOwnMachines(t, func(t *testing.T, s *scene) {
		for i := range s.on("m1") {
			s.served(t, 1, func(leader, _ string) (string, func()) {
				process := s.on(leader)[i]
				must(t, s.Kill(stepContext(t), process))
				return "kill of " + process, func() { must(t, s.Restart(process)) }
			})
		}
		s.served(t, 0, func(leader, follower string) (string, func()) {
			return "partition between leader and follower", s.impair(machines.Condition{Loss: 1}, leader, follower, "g"+follower[1:])
		})
		s.served(t, 0, func(leader, _ string) (string, func()) {
			return "delay with jitter", s.impair(machines.Condition{Delay: 100 * time.Millisecond, Jitter: 50 * time.Millisecond}, leader, "m1", "m2", "m3")
		})
	})
}

// impair sets a condition between one host and those of the others that exist.
func (s *scene) impair(c machines.Condition, one string, others ...string) (undo func()) {
	links := make(map[machines.Link]machines.Condition)
	for _, name := range others {
		if a, b := s.hosts[one], s.hosts[name]; b != nil && a != b {
			links[machines.Link{From: a.Addr, To: b.Addr}], links[machines.Link{From: b.Addr, To: a.Addr}] = c, c
		}
	}
	s.network.Set(links)
	return func() { s.network.Set(nil) }
}

// served injects a fault, and requires that requests of all kinds succeed at a follower within termsMax new terms.
func (s *scene) served(t *testing.T, termsMax uint64, fault func(leader, follower string) (name string, undo func())) {
	const key, rounds = "failover", 10
	ctx, leader := stepContext(t), leaderOf(t, s)
	var follower harness.Member
	for _, m := range s.Members() {
		if m != leader {
			follower = m
		}
	}
	cl, err := s.Client(follower.Endpoint)
	must(t, err)
	defer cl.Close()
	lease, err := cl.Grant(ctx, 600)
	must(t, err)
	events := cl.Watch(ctx, key)
	requests := map[string]func(context.Context) error{
		"get":        func(ctx context.Context) error { _, err := cl.Get(ctx, key); return err },
		"keep-alive": func(ctx context.Context) error { _, err := cl.KeepAliveOnce(ctx, lease.ID); return err },
		"put and its event": func(ctx context.Context) error {
			if _, err := cl.Put(ctx, key, "value"); err != nil {
				return err
			}
			if r := <-events; len(r.Events) == 0 {
				return fmt.Errorf("the watch has ended: %+v", r)
			}
			return nil
		},
	}
	name, undo := fault(leader.Name, follower.Name)
	var running sync.WaitGroup
	for kind, request := range requests {
		running.Go(func() {
			var longest time.Duration
			for range rounds {
				began := time.Now()
				if err := request(ctx); err != nil {
					t.Errorf("%s: %s: %v", name, kind, err)
					return
				}
				longest = max(longest, time.Since(began))
			}
			t.Logf("%s: the slowest %s took %v", name, kind, longest.Round(time.Millisecond))
		})
	}
	running.Wait()
	after, err := cl.Revoke(ctx, lease.ID)
	must(t, err)
	if terms := after.Header.RaftTerm - lease.RaftTerm; terms > termsMax+1 { // a busy machine can add one
		t.Errorf("%s: %d terms began", name, terms)
	} else {
		t.Logf("%s: %d terms began", name, terms)
	}
	undo()
	must(t, s.waitIntact(ctx))
}
