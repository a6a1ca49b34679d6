package healing

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	abandoned = "abandoned" // the value of the puts that a rollback loses
	current   = "current"   // the value of the puts after the rollback

	abandonedPuts = 40
)

// fork describes how an abandoned history differs from the current history.
type fork struct {
	// elections is the number of elections between the snapshots and the abandoned puts. The current history begins
	// with one election, so 0 gives the abandoned entries a lower term, and 1 the same term unless a vote is split.
	elections int
	// currentPuts is the length of the current history. It decides whether the abandoned store is ahead by its index.
	currentPuts int
}

// abandon rolls m2 and m3 back, and lets them continue without m1. It leaves m1 stopped, with committed entries that
// the others have abandoned. The returned function rolls back the log of m1.
func (f *fixture) abandon(all []*member, how fork, flags ...string) (rollBackLog func()) {
	f.t.Helper()
	m1, others := all[0], all[1:]
	f.form(all, flags...)
	if how.elections == 0 {
		each(all, (*member).pause)
	} else {
		each([]*member{all[2], all[1], m1}, (*member).stop)
	}
	rollBackLog = f.snapshot(filepath.Join(m1.dir, "consensus"))
	rollBack2, rollBack3 := f.snapshot(all[1].dir), f.snapshot(all[2].dir)
	if how.elections == 0 {
		each(all, (*member).resume)
	}
	for i := range how.elections {
		if i > 0 {
			each(all, (*member).kill)
		}
		startAll(all, flags...)
		f.awaitHealthy(all, original)
	}
	for range abandonedPuts {
		m1.put(key, abandoned)
	}
	m1.awaitValue(abandoned)
	each(others, (*member).kill)
	m1.stop() // a clean stop makes the store durable
	rollBack2()
	rollBack3()
	startAll(others, flags...)
	for range how.currentPuts {
		others[0].put(key, current)
	}
	for _, m := range all {
		m.allowOnly(current)
	}
	return rollBackLog
}

// allowOnly fails the test if a linearizable read at the member ever returns another value.
func (m *member) allowOnly(values ...string) {
	m.invariant(func(ctx context.Context) error {
		got, err := m.get(ctx, key)
		return expect(err != nil || slices.Contains(values, got), "a linearizable read at %s returned %q, want one of %q", m.name, got, values)
	})
}

func TestMemberWithAbandonedEntriesReplacesItself(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	for name, how := range map[string]fork{
		"lower term, ahead":  {0, 1},
		"lower term, behind": {0, 2 * abandonedPuts},
		"same term, ahead":   {1, 1},
		"same term, behind":  {1, 2 * abandonedPuts},
		"higher term, ahead": {3, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f, all := plan(t, 3)
			f.abandon(all, how, selfHeal)
			m1, m2 := all[0], all[1]
			old := m2.currentVoters()[m1.name]
			m1.start(selfHeal)
			m1.await("the replacement", m2.votesAgain(m1.name, old))
			f.awaitHealthy(all, current)
			m1.stop()
			m1.start(selfHeal)
			f.awaitHealthy(all, current)
			f.glob(m1.dir, "consensus/kept-log-*")
			f.glob(m1.dir, "store/*.kept-*")
		})
	}
}

func TestMemberWithAbandonedEntriesExitsWithoutSelfHeal(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	f.abandon(all, fork{0, 1})
	all[0].start()
	all[0].awaitFailure("abandoned", "quartet member replace")
	all[1].awaitValue(current)
	all[2].awaitValue(current)
}

// TestAbandonedStoreCopiesAPeer gives a member a valid log and an abandoned store. Without its receipt, the store
// cannot detect the rollback of the log, so only the store's position reveals the conflict.
func TestAbandonedStoreCopiesAPeer(t *testing.T) {
	tier.Release.Require(t)
	f, all := plan(t, 3)
	m1 := all[0]
	rollBackLog := f.abandon(all, fork{0, 1})
	rollBackLog()
	f.must(os.Remove(f.glob(m1.dir, "store/*/RECEIPT")[0]))
	all[1].forbidMembershipChanges()
	// The gateway may load the abandoned store's users before the store finds the conflict. The gateway must then restart,
	// which a member does by itself only with this flag.
	m1.start(selfHeal)
	m1.awaitLog("state transfer finished")
	f.awaitHealthy(all, current)
	f.glob(m1.dir, "store/*.kept-*")
}

// TestGatewayOutlivesRollback rolls all members back while one gateway keeps running, with abandoned values in its cache.
func TestGatewayOutlivesRollback(t *testing.T) {
	tier.Release.Require(t)
	f := newFixture(t, harness.Split)
	survivor, restarted := f.connect("gatewayd-1", f.Endpoints()[0]), f.connect("gatewayd-2", f.Endpoints()[1])
	survivor.put(key, original)
	daemons := []string{"gatewayd-2", "gatewayd-3"}
	for i, m := range f.Members() {
		daemons = append(append(daemons, f.DataProcesses(m.Name)...), fmt.Sprint("leased-", i+1))
	}
	forDaemons := func(do func(string) error) {
		for _, name := range daemons {
			f.must(do(name))
		}
	}
	forDaemons(f.Pause)
	rollBacks := []func(){f.snapshot(f.MemberDir("m1")), f.snapshot(f.MemberDir("m2")), f.snapshot(f.MemberDir("m3"))}
	forDaemons(f.Resume)
	for range abandonedPuts {
		survivor.put(key, abandoned)
		survivor.awaitValue(abandoned)
	}
	forDaemons(func(name string) error { return f.Kill(t.Context(), name) })
	for _, rollBack := range rollBacks {
		rollBack()
	}
	survivor.allowOnly(original, current)
	forDaemons(f.Restart)
	restarted.put(key, current)
	f.eventually("the exit of the gateway, or the current value", func(ctx context.Context) error {
		if _, exited := f.Exited(survivor.name); exited {
			return nil
		}
		return survivor.reads(key, current)(ctx)
	})
	_ = f.Kill(t.Context(), survivor.name) // the gateway may have exited
	f.must(f.Restart(survivor.name))
	survivor.awaitValue(current)
}
