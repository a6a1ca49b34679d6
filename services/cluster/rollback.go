package cluster

import (
	"math"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/logid"
)

// If the disks of a quorum are rolled back, the cluster keeps its history ID but loses committed entries. A daemon
// that has run since before the rollback has a session, a cache or a claim that depends on these entries.

// onApplied records the position in a store's heartbeat. A position of another term may come from a member that
// the cluster has already left behind.
func (m *merge) onApplied(at logid.ID) {
	if at.Term == m.term && m.applied.Before(at) {
		m.applied = at
	}
}

// currentLog describes the cluster's log up to the first entry of its latest leader. Every store precedes that entry or
// descends from it, unless the store has abandoned entries. Until a leader has committed an entry, the log of an elected
// leader counts, because the cluster may wait for a state transfer.
func (m *merge) currentLog() logid.Lineage {
	var elected *consensuspb.Status
	for _, o := range m.at {
		if !m.led && o.reachable && o.status.Lineage.GetLast() == math.MaxUint64 && o.status.Term > elected.GetTerm() {
			elected = o.status
		}
	}
	if elected != nil {
		return logid.LineageFromProto(elected.Lineage).Begun()
	}
	return m.begun
}

// rolledBack reports whether the cluster has lost entries or terms that the Directory has seen. Otherwise only one
// process leads a term, and the leader of a later term has all committed entries and one of its own.
func (m *merge) rolledBack() bool {
	for _, o := range m.at {
		s := o.status
		if !o.reachable || s.Role != consensuspb.Status_LEADER {
			continue
		}
		electedTwice := s.Term == m.elected.GetTerm() && s.Process != m.elected.GetProcess()
		shorter := m.applied.Epoch == m.history.Epoch && logid.Term(s.Term) > m.applied.Term && logid.Index(s.Last) <= m.applied.Index
		if electedTwice || shorter {
			return true
		}
	}
	return m.lowerTicks >= absentTicksMin
}

// ledInLowerTerm reports whether a reachable member leads, although no reachable member has the known term.
func (m *merge) ledInLowerTerm() (led bool) {
	for _, o := range m.at {
		if !o.reachable {
			continue
		}
		if logid.Term(o.status.Term) >= m.term {
			return false
		}
		led = led || o.status.Role == consensuspb.Status_LEADER
	}
	return led
}
