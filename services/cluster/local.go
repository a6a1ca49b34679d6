package cluster

import (
	"math"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// After the start of a member, its daemons follow only a leader that its consensusd follows too. They could reach other
// leaders by themselves, but that would do harm in two cases:
//
//   - The peers cannot dial the member. It would pass a health check although it counts toward no quorum.
//   - The leader was rolled back, and the consensusd refuses it. The daemons would depend on entries that the cluster abandons.
//
// The start ends when a leader has accepted the member's log. It also ends when the member waits for a new log, because a
// member that heals itself serves from other stores.

// bypassesLocal reports whether s names a leader that the starting local member does not follow.
func (m *merge) bypassesLocal(s *consensuspb.Status) bool {
	if !m.starting || s.Leader == 0 {
		return false
	}
	own := m.at[m.local].status
	led := own != nil && (own.Lineage == nil || own.Lineage.Last == math.MaxUint64) // see Status.Lineage
	return !led || leadersLog(own).Compare(leadersLog(s)) == logid.Diverged
}

// onStarting checks the refused statuses again after an event of the starting local member.
func (m *merge) onStarting(e event) {
	m.starting = e.status.GetUnconfirmed() || (e.status == nil && !e.noLog)
	for _, o := range m.at {
		if s := o.refused; s != nil {
			o.refused = nil
			m.accept(o, s)
		}
	}
}

// localDecides reports whether only the local member can prove a rollback. Its consensusd settles a dispute with another
// leader, and gives up its log if it loses.
func (m *merge) localDecides() bool {
	own := m.at[m.local]
	return m.starting || (own != nil && own.reachable && own.status.Leader != 0)
}
