package transport

import (
	"cmp"
	"maps"
	"slices"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// announcement is the row that a peer sent in its handshake, and the index of that peer's membership.
type announcement struct {
	row   *consensuspb.Member
	index uint64
}

// SetRouter sets the Router that is told where the members are. Call it before SetMembers.
func (t *Transport) SetRouter(r dial.Router) { t.router = r }

// currentRowsLocked returns the rows of s, except that a peer's announcement replaces an older row. A
// member that was down while the leader's peer URLs changed could otherwise never respond to the
// leader, and so would never receive the change.
func (t *Transport) currentRowsLocked(s membership.State) []*consensuspb.Member {
	maps.DeleteFunc(t.mu.announced, func(_ uint64, a announcement) bool { return a.index <= s.Index })
	rows := slices.Clone(s.Members)
	for i, m := range rows {
		if a, ok := t.mu.announced[m.Id]; ok {
			rows[i] = a.row
		}
	}
	return rows
}

// route passes rows to the Router. Members that have started come last, so that a member that was
// added with a wrong URL cannot take over their addresses.
func (t *Transport) route(rows ...*consensuspb.Member) {
	if t.router == nil {
		return
	}
	byLog := func(a, b *consensuspb.Member) int { return cmp.Compare(a.Log, b.Log) }
	for _, m := range slices.SortedFunc(slices.Values(rows), byLog) {
		t.router.SetRoute(membership.Route(m, t.id.Member))
	}
}
