package lessor

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// askAhead makes requests whose read index is the next entry, and previews that entry with commands for lease 1.
func (b *bench) askAhead(ops []storepb.PendingChange_Op, requests ...*Request) []answer {
	b.t.Helper()
	r := one[ask](b.t, b.pass(0, func(m *machine) {
		for _, q := range requests {
			m.onRequest(q)
		}
	})).round
	if b.pass(lookaheadAfter, b.indexed(r, b.index+1)); !b.ahead.request {
		b.t.Fatal("the lessor did not request a look-ahead")
	}
	c := &storepb.LeaseChanges{
		At: b.feed.at.Proto(), Claim: b.feed.claim, ClaimMember: b.feed.claimant, Previewed: &logpb.LogID{Epoch: 1, Index: b.index + 1},
	}
	for _, op := range ops {
		c.Pending = append(c.Pending, &storepb.PendingChange{Op: op, Id: 1, Index: b.index + 1})
	}
	return find[answer](b.pass(0, func(m *machine) { m.onFeed(c) }))
}

func TestLookaheadDecidesARenewal(t *testing.T) {
	type ops = []storepb.PendingChange_Op
	const grant, revoke = storepb.PendingChange_GRANT, storepb.PendingChange_REVOKE
	for name, c := range map[string]struct {
		pending ops
		ttls    []int64 // nil if the renewal waits or fails
		err     error
	}{
		"nothing":           {ttls: []int64{10, 20, 0}},
		"a duplicate grant": {pending: ops{grant}, ttls: []int64{10, 20, 0}},
		"a revocation":      {pending: ops{revoke}, ttls: []int64{0, 20, 0}},
		"a new grant":       {pending: ops{revoke, grant}},
		"an unknown result": {pending: ops{storepb.PendingChange_MAYBE_REVOKE}},
		"a claim":           {pending: ops{storepb.PendingChange_CLAIM}, err: errs.ErrNotPrimary},
	} {
		b := primary(t, granted(1, 10), granted(2, 20))
		var got Result
		for _, a := range b.askAhead(c.pending, b.request(Renew, 1, 2, 3)) {
			got = a.result
		}
		if !slices.Equal(got.TTLs, c.ttls) || !errors.Is(got.Err, c.err) {
			t.Errorf("%s: TTLs %v and error %v, want %v and %v", name, got.TTLs, got.Err, c.ttls, c.err)
		}
	}
}

func TestLookaheadDefersListsAndCheckpointedLeases(t *testing.T) {
	b := primary(t)
	b.pass(0, b.changed(granted(1, 100)))
	write := one[propose](t, b.passes(testConfig().CheckpointInterval/2))
	b.pass(0, b.changed(&storepb.LeaseChange{Op: storepb.LeaseChange_CHECKPOINTED, Id: 1, GrantIndex: b.leases[1].grant, Remaining: 70}),
		func(m *machine) { write.done(m, b.index, nil) })
	got := b.askAhead(nil, b.request(All), b.request(Renew, 1))
	if len(got) != 1 || !slices.Equal(got[0].result.TTLs, []int64{69}) {
		t.Fatalf("responses %v, want only the remaining TTL", got)
	}
	r := one[ask](t, b.pass(0, b.changed())).round
	reset := one[propose](t, b.pass(0, b.indexed(r, b.index)))
	got = find[answer](b.pass(0, b.changed(&storepb.LeaseChange{Op: storepb.LeaseChange_CHECKPOINTED, Id: 1, GrantIndex: b.leases[1].grant}),
		func(m *machine) { reset.done(m, b.index, nil) }))
	if left, _ := b.left(1); len(got) != 2 || left != 100*time.Second {
		t.Errorf("after the command: %d responses, and %v left", len(got), left)
	}
}

func TestNoLeaseExpiresWhileARenewalWaitsForTheStore(t *testing.T) {
	b := primary(t, granted(1, 2), granted(2, 2))
	b.askAhead([]storepb.PendingChange_Op{storepb.PendingChange_MAYBE_REVOKE}, b.request(Renew, 1))
	if ids := expired(b.passes(2 * holdMax)); len(ids) > 0 {
		t.Errorf("expired %v", ids)
	}
}

func TestLaggingPrimaryIsReplacedOnlyByALessorWhoseStoreIsFree(t *testing.T) {
	for _, busy := range []bool{false, true} {
		b := newBench(t)
		b.pass(0, func(m *machine) { m.onFeedOpen(1) }, b.changed(), leads(9, 5))
		b.pass(0, b.claimed(9))
		primary := &leasepb.Status{Primary: true, Claim: b.feed.claim, Index: b.index}
		b.pass(0, b.changed()) // the primary's store applies this entry together with the long command
		claimed := false
		for d := time.Duration(0); d < 2*testConfig().SilenceMax && !claimed; d += tick {
			claimed = len(find[propose](b.pass(tick, func(m *machine) { m.onProbed(9, primary) }))) > 0
			if busy && b.ahead.request {
				b.onFeed(&storepb.LeaseChanges{
					At: b.feed.at.Proto(), Claim: b.feed.claim, ClaimMember: 9, Previewed: &logpb.LogID{Epoch: 1, Index: b.index + 1},
				})
			}
		}
		if claimed == busy {
			t.Errorf("local store busy: %t, claimed: %t", busy, claimed)
		}
	}
}
