package node_test

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/invariant"
)

// healBug is a seeded bug. Most bugs disable a rule by falsifying the input that the rule reads.
type healBug struct {
	evidence func(*heal.Evidence)
	// heard changes when the leader has last heard from m. own is true for the rows of the requesting host.
	heard         func(at heardAt, m *consensuspb.Member, own bool)
	extraRepairs  int64
	hidesRollback bool
	removesEarly  bool
}

type heardAt = map[uint64]time.Duration

func TestSelfHealSimulationFindsSeededBugs(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many seeds")
	}
	if invariant.On {
		t.Skip("assertions find no other bugs, and cost ten times as much")
	}
	const seedsMax = 200 // the rarest bug takes fewer than ten
	for _, c := range []struct {
		name, found string
		bug         healBug
	}{
		{"a majority forms a cluster", "second history", healBug{evidence: func(e *heal.Evidence) {
			if up := slices.DeleteFunc(slices.Clone(e.Peers), func(p heal.Peer) bool { return p.Err != nil }); 2*len(up) >= len(e.Peers) {
				e.Peers = up
			}
		}}},
		{"a wiped member keeps its ID", "under its old ID", healBug{evidence: func(e *heal.Evidence) {
			for _, p := range e.Peers {
				if row := membership.List(p.Status.GetMembers()).Find(e.Self.Id); row != nil && e.Content() == consensuspb.InquireResponse_EMPTY {
					row.Log, p.Status.SelfHeal = 0, false
				}
			}
		}}},
		{"the local store is ignored", "second history", healBug{evidence: func(e *heal.Evidence) { e.Store = &consensuspb.DeliverStart{} }}},
		{"the backup is ignored", "beside a backup", healBug{evidence: func(e *heal.Evidence) { e.Backup = false }}},
		{"a removed member returns", "an operator has removed", healBug{evidence: func(e *heal.Evidence) { e.Fault = heal.NoLog }}},
		{"a rollback is not detected", "after a rollback", healBug{hidesRollback: true}},
		{"the daily limit is too high", "daily limit", healBug{extraRepairs: 1}},
		{"files are removed early", "before the replacement is active", healBug{removesEarly: true}},
		{"a responding member is replaced", "although it responds", healBug{heard: func(at heardAt, m *consensuspb.Member, own bool) {
			if own {
				delete(at, m.Id)
			}
		}}},
		{"a replacement needs no quorum", "without a healthy quorum", healBug{heard: func(at heardAt, m *consensuspb.Member, own bool) {
			if !own && !m.Learner {
				at[m.Id] = math.MaxInt64
			}
		}}},
		{"two repairs run at once", "repaired at once", healBug{heard: func(at heardAt, m *consensuspb.Member, own bool) {
			if !own && m.Learner {
				delete(at, m.Id)
			}
		}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := uint64(1); seed <= seedsMax; seed++ {
				if said := sayOf(t, func(t testing.TB) { newHealing(t, seed, c.bug).run() }); strings.Contains(said, c.found) {
					t.Logf("seed %d: %s", seed, said)
					return
				}
			}
			t.Errorf("not found by %d seeds", seedsMax)
		})
	}
}
