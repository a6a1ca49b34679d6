package lessor

import (
	"context"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// written returns the remaining seconds that commands write down, by lease.
func written(effects []effect) map[int64]int64 {
	out := make(map[int64]int64)
	for _, p := range find[propose](effects) {
		if c, ok := p.body.(*logpb.LeaseCheckpoint); ok {
			for _, r := range c.Leases {
				out[r.Lease.Id] = r.Seconds
			}
		}
	}
	return out
}

// shown is the feed's message that a checkpoint was applied.
func (b *bench) shown(id, remaining int64) func(*machine) {
	l := b.leases[id]
	return b.changed(&storepb.LeaseChange{Op: storepb.LeaseChange_CHECKPOINTED, Id: id, GrantIndex: l.grant, Ttl: l.ttl, Remaining: remaining})
}

func TestWhatIsWrittenDownWhen(t *testing.T) {
	w := newWorld(t, testConfig()) // every minute
	got := make(map[int64][]int64)
	w.onCommit = func(p propose, _ error) {
		for id, left := range written([]effect{p}) {
			got[id] = append(got[id], left)
		}
	}
	for w.now < 2*time.Minute { // until the lessors are no longer new
		w.step()
	}
	w.grant(1, 240)
	w.grant(2, 30)
	w.grant(3, 120)
	w.later(40*time.Second, func() { w.renew(w.nodes[0], 3) })
	for len(w.leases) > 0 {
		w.step()
	}
	if want := map[int64][]int64{1: {210, 150, 90, 30}, 3: {90, 0, 90, 30}}; !reflect.DeepEqual(got, want) {
		t.Errorf("written %v, want %v", got, want)
	}
}

// TestRenewalOvertakenByACheckpoint: the remaining time that is on its way into
// the log is from before the renewal, and the next primary would go by it.
func TestRenewalOvertakenByACheckpoint(t *testing.T) {
	for name, inDoubt := range map[string]bool{"applied": false, "in doubt": true} {
		t.Run(name, func(t *testing.T) {
			b := primary(t)
			b.pass(0, b.changed(granted(1, 600)))
			write := one[propose](t, b.passes(30100*time.Millisecond))
			q := b.request(Renew, 1)
			round := one[ask](t, b.pass(0, func(m *machine) { m.onRequest(q) })).round
			if got := b.pass(0, b.indexed(round, b.index)); len(got) != 0 {
				t.Fatalf("effects %v while the checkpoint is under way", got)
			}
			var clear propose
			if inDoubt {
				b.pass(0, func(m *machine) { write.done(m, 0, context.DeadlineExceeded) })
				var effects []effect
				for len(find[propose](effects)) == 0 { // a round that waited too long is asked anew
					for _, a := range find[ask](effects) {
						effects = b.pass(0, b.indexed(a.round, b.index))
					}
					effects = append(effects, b.pass(100*time.Millisecond)...)
				}
				clear = find[propose](effects)[0]
			} else {
				b.pass(0, b.shown(1, 570))
				clear = one[propose](t, b.pass(0, func(m *machine) { write.done(m, b.index, nil) }))
			}
			if c := clear.body.(*logpb.LeaseCheckpoint); len(c.Leases) != 1 || c.Leases[0].Seconds != 0 {
				t.Fatalf("command %v", c)
			}
			b.pass(0, b.shown(1, 0))
			effects := b.pass(0, func(m *machine) { clear.done(m, b.index, nil) })
			for len(find[answer](effects)) == 0 {
				effects = b.pass(0, b.indexed(one[ask](t, effects).round, b.index))
			}
			if res := one[answer](t, effects).result; res.TTLs[0] != 600 {
				t.Fatalf("answer %v", res)
			}
		})
	}
}

// TestRefusedClearingLeavesTheDoubt: the checkpoint before it may still be applied.
func TestRefusedClearingLeavesTheDoubt(t *testing.T) {
	b := primary(t, granted(1, 600))
	one[propose](t, b.passes(30100*time.Millisecond)).done(b.machine, 0, context.DeadlineExceeded)
	b.advance(b.clock + retryPause)
	renewal := &round{requests: []*Request{b.request(Renew, 1)}}
	b.cleared(renewal)
	one[propose](t, b.take()).done(b.machine, 0, errs.ErrTooManyRequests)
	if b.cleared(renewal) {
		t.Error("the renewal would be acknowledged")
	}
}

func TestCheckpointThatFailedIsWrittenAgain(t *testing.T) {
	b := primary(t)
	b.pass(0, b.changed(granted(1, 600), granted(2, 600)))
	write := one[propose](t, b.passes(30100*time.Millisecond))
	b.pass(0, b.changed(&storepb.LeaseChange{Op: storepb.LeaseChange_REVOKED, Id: 2}))
	write.done(b.machine, 0, errs.ErrTooManyRequests)
	if got := written(b.passes(2 * retryPause)); len(got) != 1 || got[1] != 569 {
		t.Errorf("written %v", got)
	}
}

// TestNoRenewalByHalfOfTheRecords: those of a store that starts may be from before a checkpoint.
func TestNoRenewalByHalfOfTheRecords(t *testing.T) {
	b := primary(t)
	old := granted(1, 600)
	b.pass(0, b.changed(old))
	b.pass(0, b.shown(1, 20))
	q := b.request(Renew, 1)
	round := one[ask](t, b.pass(0, (*machine).onFeedLost, func(m *machine) {
		m.onFeedOpen(1)
		m.onFeed(&storepb.LeaseChanges{Changes: []*storepb.LeaseChange{old}})
		m.onRequest(q)
	})).round
	if got := find[answer](b.pass(0, b.indexed(round, b.index))); len(got) > 0 {
		t.Errorf("answered %v", got[0].result)
	}
}

// TestPassThatHeardOfACheckpointIsNotCounted: it may have been written at the end.
func TestPassThatHeardOfACheckpointIsNotCounted(t *testing.T) {
	b := newBench(t)
	b.begin(2, granted(1, 600))
	b.pass(0, b.shown(1, 20))
	b.accept(one[propose](t, b.pass(time.Second, leads(1, 6))))
	if left, _ := b.left(1); left < 20*time.Second {
		t.Errorf("%v are left", left)
	}
}

func TestRenewalHoldsALeaseThatHasNoTimeYet(t *testing.T) {
	leases := []*storepb.LeaseChange{granted(1, 1)} // which comes last
	for id := int64(2); id <= 8*startLeasesMax; id++ {
		leases = append(leases, granted(id, 60))
	}
	b := primary(t, leases...)
	b.onRequest(b.request(Renew, 1))
	if gone := expired(b.passes(holdMax - time.Second)); len(gone) > 0 {
		t.Errorf("%v expired while a renewal waited", gone)
	}
}

// abandoned is a world without faults, whose clients renew their leases for a while and then leave.
type abandoned struct {
	*world
	r      *rand.Rand
	owners [10]struct {
		// The lease's end by what was acknowledged, and by what was asked.
		told, asked time.Duration
		checkpoints int64 // since
	}
}

const abandonedInterval = 32 * time.Second

func newAbandoned(t *testing.T, seed uint64) *abandoned {
	c := testConfig()
	c.CheckpointInterval = abandonedInterval
	a := &abandoned{world: newWorld(t, c), r: rand.New(rand.NewPCG(seed, 2))}
	a.onAnswer = func(got answer) {
		if got.result.Err == nil && got.result.TTLs[0] > 0 {
			a.owners[got.request.IDs[0]].told = a.now + seconds(got.result.TTLs[0])
		}
	}
	a.onCommit = func(p propose, _ error) {
		for id := range written([]effect{p}) {
			a.owners[id].checkpoints++
		}
	}
	a.onExpire = func(l *storepb.LeaseChange) {
		if told := a.owners[l.Id].told; a.now < told {
			t.Fatalf("seed %d: lease %d expires at %v, not %v", seed, l.Id, a.now, told)
		}
	}
	for id, ttl := range [len(a.owners)]int64{3, 8, 15, 16, 17, 25, 32, 33, 60, 200} {
		a.grant(int64(id), ttl)
		o := &a.owners[id]
		o.told, o.asked = seconds(ttl), seconds(ttl)
		for at, leave := time.Duration(0), a.within(3*abandonedInterval); at < leave; at += seconds(ttl) / 3 {
			a.later(at, func() {
				a.renew(a.nodes[a.leader-1], int64(id))
				o.asked, o.checkpoints = a.now+seconds(ttl), 0
			})
		}
	}
	return a
}

func (a *abandoned) within(most time.Duration) time.Duration {
	return time.Duration(a.r.Int64N(int64(most)))
}

// every does something again and again, after least to least + spread.
func (a *abandoned) every(least, spread time.Duration, do func()) {
	a.later(least+a.within(spread), func() {
		do()
		a.every(least, spread, do)
	})
}

// TestAnyNumberOfChangesGivesOneInterval (etcd#13508): beside the interval there is one grace, a
// second for the changes themselves, and what each checkpoint is rounded up by.
func TestAnyNumberOfChangesGivesOneInterval(t *testing.T) {
	for seed := range uint64(200) {
		a := newAbandoned(t, seed)
		a.later(a.within(2*abandonedInterval), func() {
			a.every(2*time.Second, abandonedInterval>>(seed%4), func() { a.leader, a.term = 1+a.leader%3, a.term+1 })
		})
		for len(a.leases) > 0 {
			a.step()
			for id := range a.leases {
				most := abandonedInterval + a.nodes[0].cfg.Grace + seconds(1+a.owners[id].checkpoints)
				if late := a.now - a.owners[id].asked; late > most {
					t.Fatalf("seed %d: lease %d is %v late after %d terms", seed, id, late, a.term)
				}
			}
		}
	}
}

// TestLeasesEndThoughNothingStaysUpForAnInterval: who starts does not know how old a checkpoint is,
// nor since when there is none.
func TestLeasesEndThoughNothingStaysUpForAnInterval(t *testing.T) {
	for name, lose := range map[string]func(*world, *node){
		"lessors": (*world).restart,
		"members, whose stores replay all": func(w *world, n *node) {
			w.restart(n)
			n.inbox, n.next = nil, 0
			n.onFeedOpen(n.self)
			n.onFeed(&storepb.LeaseChanges{At: &logpb.LogID{Epoch: 1}, Complete: true})
		},
		"stores": func(w *world, n *node) {
			n.onFeedLost()
			w.later(n.cfg.FeedLossMax+time.Second, func() { w.reopen(n) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(20) {
				a := newAbandoned(t, seed)
				a.every(abandonedInterval/4, abandonedInterval/4, func() {
					for _, n := range a.nodes {
						lose(a.world, n)
					}
				})
				for len(a.leases) > 0 {
					if a.step(); a.now > 20*time.Minute {
						t.Fatalf("seed %d: leases %v live on", seed, a.ids())
					}
				}
			}
		})
	}
}

func TestLessorThatStartedLatelyWritesNothingOfLeasesThatAreRenewed(t *testing.T) {
	b := newBench(t)
	b.begin(2, granted(1, 600))
	for range 100 {
		b.claims.heard = b.now
		b.pass(100 * time.Millisecond)
	}
	effects := b.accept(one[propose](t, b.pass(0, leads(1, 6))))
	if got := written(append(effects, b.passes(3*time.Second)...)); len(got) > 0 {
		t.Errorf("%v written down before its client could renew", got)
	}
	if got := written(b.passes(time.Second)); len(got) != 1 {
		t.Errorf("%v written down", got)
	}
}

func TestOneChangeWritesNothingOfLeasesThatAreRenewed(t *testing.T) {
	c := testConfig()
	c.CheckpointInterval = abandonedInterval
	w := newWorld(t, c)
	w.onCommit = func(p propose, _ error) {
		if got := written([]effect{p}); len(got) > 0 {
			t.Fatalf("%v written down at %v", got, w.now)
		}
	}
	w.later(abandonedInterval/4, func() {
		w.grant(1, 20)
		w.grant(2, 3600)
	})
	w.later(3*abandonedInterval, func() { w.leader, w.term = 2, 2 })
	for ; w.now < 6*abandonedInterval; w.step() {
		if w.now%(abandonedInterval*5/16) == 0 {
			w.renew(w.nodes[w.leader-1], 1, 2)
		}
	}
	if len(w.leases) != 2 || w.owner != 2 {
		t.Errorf("leases %v under member %d", w.ids(), w.owner)
	}
}
