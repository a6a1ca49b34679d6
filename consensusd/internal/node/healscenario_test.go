package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// The restored log is long enough, but ends with entries that a later leader has replaced. A heartbeat would
// commit those entries.
func TestRollbackToUncommittedEntriesIsDetected(t *testing.T) {
	for _, witness := range []string{"leader", "follower"} {
		t.Run(witness, func(t *testing.T) {
			w := newWorld(t, 1, 3)
			w.listed()
			m := w.waitLeader()
			w.cut = func(from, to uint64) bool { return from == m.id || to == m.id }
			w.fillLog(10)
			m.crash()
			earlier := m.clone()
			lead := w.waitLeader()
			w.cut = nil
			m.start(nil)
			for range electionTicks {
				w.tick()
			}
			for _, o := range w.machines {
				if (o == lead) != (witness == "leader") {
					o.crash()
				}
			}
			m.log, m.store = earlier.log, earlier.store
			m.start(nil)
			w.until("the member detects the rollback", electionTicks, func() bool { return errors.Is(m.node.Ended(), errs.ErrLogLost) })
		})
	}
}

// A member's log can return between the two steps of an admission, for example when its volume is mounted late.
func TestAbandonedReplacementIsRemoved(t *testing.T) {
	s := newHealing(t, 1, healBug{})
	s.expectHealed()
	s.listed()
	lead := s.waitLeader()
	h := s.hosts[s.owner[lead.id].self.Id%3]
	h.m.crash()
	for range 2 * electionTicks {
		s.tick()
	}
	r := &consensuspb.AdmitRequest{Member: h.self, History: lead.status().History, RepairsPerDay: 1}
	if state, err := s.answer(lead.node.Change(node.Admission(lead.node, r, 99, time.Unix(0, 0)))); err != nil || len(state.Members) != 4 {
		t.Fatalf("the first step left the members %v: %v", names(state.Members), err)
	}
	h.m.start(nil)
	s.until("the vacant row is removed", 5*electionTicks, func() bool { return len(lead.status().Members) == 3 })
	if removed := lead.status().Removed; removed[len(removed)-1] != 99 {
		t.Errorf("removed %v, want 99", removed)
	}
}
