package cluster

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// absentTicksMin is the number of ticks for which every member of the followed history must be
// unreachable before the Directory leaves that history. A pause of this process breaks all streams
// at once, but counts as one tick.
const absentTicksMin = 3

// onSeedsTimeout is called Config.SilenceMax after the start.
func (m *merge) onSeedsTimeout() {
	m.seedsTimedOut = true
	m.choose()
}

// tick is called once per Config.SilenceMax.
func (m *merge) tick() {
	if !m.anyReachable() {
		m.absentTicks++
	}
	m.choose()
}

// choose selects the history to follow, at the start and after a restore or a forced recovery.
// A higher epoch alone is no reason to switch: it may be a mistake on one member.
func (m *merge) choose() {
	var next *consensuspb.Status
	switch {
	case m.local != "":
		if s := m.at[m.local].other; m.eligible(s) {
			next = s
		}
	case m.history.Epoch == 0:
		// A leader of several members has a quorum. Any other status may come from a single member
		// that was restored, so the other seeds get time to answer.
		if s := m.bestOther(); s != nil && (s.Leader != 0 && len(s.Members) > 1 || !m.awaitsSeeds()) {
			next = s
		}
	case m.absentTicks >= absentTicksMin:
		if s := m.bestOther(); s.GetLeader() != 0 {
			next = s
		}
	}
	if next == nil {
		return
	}
	m.clusterID, m.history, m.term, m.led = next.ClusterId, logid.HistoryOf(next), 0, false
	m.begun, m.dependencies = logid.Lineage{}, nil
	clear(m.logs)
	m.record(next)
	for _, o := range m.at {
		o.status, o.refused, o.reachable, o.usurped, o.ledTerm = nil, nil, false, false, 0
		if o.other != nil && m.foreign(o.other) == nil {
			m.accept(o, o.other)
		}
	}
}

// eligible reports whether the Directory can switch to the history of s. Its users can continue
// only in a later epoch of the same cluster.
func (m *merge) eligible(s *consensuspb.Status) bool {
	return s != nil && (m.clusterID == 0 || s.ClusterId == m.clusterID) && logid.Epoch(s.Epoch) > m.history.Epoch
}

// bestOther returns the best eligible status, or nil. It prefers a status with a leader, then
// the larger membership, then the earlier seed.
func (m *merge) bestOther() (best *consensuspb.Status) {
	consider := func(s *consensuspb.Status) {
		if m.eligible(s) && (best == nil || cmp.Or(cmp.Compare(min(s.Leader, 1), min(best.Leader, 1)), cmp.Compare(len(s.Members), len(best.Members))) > 0) {
			best = s
		}
	}
	for _, addr := range m.seeds {
		consider(m.at[addr].other)
	}
	for _, o := range m.at {
		consider(o.other)
	}
	return best
}

func (m *merge) awaitsSeeds() bool {
	return !m.seedsTimedOut && slices.ContainsFunc(m.seeds, func(addr string) bool { return !m.at[addr].tried })
}

func (m *merge) anyReachable() bool {
	for _, o := range m.at {
		if o.reachable {
			return true
		}
	}
	return false
}

// historyConn states the followed history and the lineage of its log when it opens a stream. A store or a leader of another
// history refuses the stream, even if it runs at the address of a member. So does a store with abandoned entries.
type historyConn struct {
	grpc.ClientConnInterface
	directory *Directory
}

func (c historyConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx = c.directory.View().log.Outgoing(ctx)
	return c.ClientConnInterface.NewStream(c.directory.History().Outgoing(ctx), desc, method, opts...)
}

// History returns the history that the Directory follows. It is zero before the first View.
func (d *Directory) History() logid.History {
	v := &d.now.Load().view
	return logid.History{Epoch: v.Epoch, ID: v.HistoryID}
}

// OtherLeaders returns the sorted addresses of the seeds and members that lead another history of the cluster.
func (d *Directory) OtherLeaders() (addresses []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	m := d.mu.merge
	for addr, o := range m.at {
		if o.other.GetRole() == consensuspb.Status_LEADER && o.other.ClusterId == m.clusterID {
			addresses = append(addresses, addr)
		}
	}
	slices.Sort(addresses)
	return addresses
}
