package lessor

import (
	"context"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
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

func TestRemainingTimeIsWrittenDownEveryInterval(t *testing.T) {
	b := primary(t)
	b.pass(0, b.changed(granted(1, 600), granted(2, 60), granted(3, 600)))
	b.passes(50 * time.Second)
	if got := b.renew(2, 3); got[0] != 60 || got[1] != 600 {
		t.Fatalf("renewed %v", got)
	}
	for want := int64(540); want > 0; want -= 60 {
		var effects []effect
		for len(written(effects)) == 0 {
			effects = append(effects, b.pass(100*time.Millisecond)...)
			if b.clock > 2*time.Hour {
				t.Fatal("nothing is written down")
			}
		}
		got := written(effects)
		if left, ok := got[1]; !ok {
			want += 60 // it was the turn of the other
		} else if left != want && left != want-1 {
			t.Fatalf("%d seconds left of the first, want %d", left, want)
		}
		if _, ok := got[2]; ok {
			t.Fatal("a lease shorter than the interval was written down")
		}
		var p propose
		for _, p = range find[propose](effects) {
			if p.kind == logpb.Command_LEASE_CHECKPOINT {
				break
			}
		}
		for id, left := range got {
			b.pass(0, b.shown(id, left))
		}
		b.pass(0, func(m *machine) { p.done(m, b.index, nil) })
	}
}

// TestRenewalOvertakenByACheckpoint: the remaining time that is on its way into
// the log is from before the renewal, and the next primary would go by it.
func TestRenewalOvertakenByACheckpoint(t *testing.T) {
	for name, inDoubt := range map[string]bool{"applied": false, "in doubt": true} {
		t.Run(name, func(t *testing.T) {
			b := primary(t)
			b.pass(0, b.changed(granted(1, 600)))
			write := one[propose](t, b.passes(60100*time.Millisecond))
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
				b.pass(0, b.shown(1, 540))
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
	one[propose](t, b.passes(60100*time.Millisecond)).done(b.machine, 0, context.DeadlineExceeded)
	b.passes(2 * retryPause)
	renewal := &round{requests: []*Request{b.request(Renew, 1)}}
	b.cleared(renewal)
	one[propose](t, b.take()).done(b.machine, 0, errs.ErrTooManyRequests)
	if b.cleared(renewal) {
		t.Error("the renewal would be acknowledged")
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
