package cluster

import (
	"cmp"
	"context"
	"slices"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/logid"
)

// merge is Run's state: what each address said last, and the best of it.
type merge struct {
	clusterID uint64
	at        map[string]*observed
	// epoch and term never go down, so that a View's do not.
	epoch logid.Epoch
	term  logid.Term
	// logs are the numbers that the membership of that epoch has for each member's log. Epochs
	// do not tell all histories apart: each restore begins with the same.
	logs map[uint64]uint64
}

type observed struct {
	stop      context.CancelFunc
	seed      bool
	status    *consensuspb.Status
	reachable bool
	// usurped says that it has spoken for the known history, and now leads another.
	usurped bool
}

func newMerge(clusterID uint64) *merge {
	return &merge{clusterID: clusterID, at: make(map[string]*observed), logs: make(map[uint64]uint64)}
}

// on takes one event in.
func (m *merge) on(e event) error {
	o := m.at[e.addr]
	if o == nil {
		return nil // an observer that was stopped meanwhile
	}
	o.reachable, o.usurped = false, false
	s := e.status
	if s == nil {
		return nil
	}
	m.clusterID = cmp.Or(m.clusterID, s.ClusterId)
	if err := m.foreign(s); err != nil {
		o.usurped = o.status != nil && s.Role == consensuspb.Status_LEADER
		return err
	}
	o.status, o.reachable = s, true
	epoch, term := logid.Epoch(s.Epoch), logid.Term(s.Term)
	if epoch > m.epoch {
		m.epoch, m.term = epoch, term
		clear(m.logs)
	}
	if epoch == m.epoch {
		m.term = max(m.term, term)
		for _, member := range s.Members {
			m.logs[member.Id] = cmp.Or(m.logs[member.Id], member.Log)
		}
	}
	return nil
}

// foreign is why a status is not of the history that is known.
func (m *merge) foreign(s *consensuspb.Status) error {
	if s.ClusterId != m.clusterID {
		return errOtherCluster
	}
	other := func(member, log uint64) bool { return log != 0 && m.logs[member] != 0 && m.logs[member] != log }
	listsOther := slices.ContainsFunc(s.Members, func(row *consensuspb.Member) bool { return other(row.Id, row.Log) })
	if logid.Epoch(s.Epoch) <= m.epoch && (other(s.MemberId, s.Log) || listsOther) {
		return errOtherLog
	}
	return nil
}

// replaced tells whether another history is led where the known one was, and nobody has that.
func (m *merge) replaced() (usurped bool) {
	for _, o := range m.at {
		if o.reachable {
			return false
		}
		usurped = usurped || o.usurped
	}
	return usurped
}

// follow starts observers for members that have none, and stops those of
// addresses that are neither a member's nor a seed.
func (m *merge) follow(observe func(addr string) context.CancelFunc) {
	best := m.advanced()
	if best == nil || len(best.Members) == 0 {
		return
	}
	listed := make(map[string]bool)
	for _, member := range best.Members {
		if addr := member.ConsensusAddress; addr != "" {
			listed[addr] = true
			if m.at[addr] == nil {
				m.at[addr] = &observed{stop: observe(addr)}
			}
		}
	}
	for addr, o := range m.at {
		if !listed[addr] && !o.seed {
			o.stop()
			delete(m.at, addr)
		}
	}
}

// advanced is the status that has seen most of the log when it was sent.
func (m *merge) advanced() *consensuspb.Status {
	var best *consensuspb.Status
	for _, o := range m.at {
		if s := o.status; s != nil && (best == nil || compareAdvance(s, best) > 0) {
			best = s
		}
	}
	return best
}

func compareAdvance(a, b *consensuspb.Status) int {
	return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Commit, b.Commit), cmp.Compare(a.Term, b.Term), cmp.Compare(len(a.Members), len(b.Members)))
}

// view is the merged state, in structures of its own.
func (m *merge) view() View {
	v := View{ClusterID: m.clusterID, Epoch: m.epoch, Term: m.term}
	best := m.advanced()
	if best == nil {
		return v
	}
	for _, member := range best.Members {
		row := Member{Member: member}
		row.Status, row.Reachable = m.saidBy(member.Id)
		v.Members = append(v.Members, row)
	}
	slices.SortFunc(v.Members, func(a, b Member) int { return cmp.Compare(a.Id, b.Id) })
	v.Leader = m.leader()
	v.Publisher = m.publisher(v.Leader)
	return v
}

// saidBy is what a member's consensusd said last, and whether it is reachable;
// the same member may be observed at two addresses (as a seed and as listed).
func (m *merge) saidBy(id uint64) (status *consensuspb.Status, reachable bool) {
	for _, o := range m.at {
		if o.status == nil || o.status.MemberId != id {
			continue
		}
		if status == nil || (o.reachable && !reachable) || (o.reachable == reachable && compareAdvance(o.status, status) > 0) {
			status = o.status
		}
		reachable = reachable || o.reachable
	}
	return status, reachable
}

// leader is whom the reachable members name for the current term, unless that
// one is reachable and says that it does not lead.
func (m *merge) leader() uint64 {
	var named uint64
	for _, o := range m.at {
		if s := o.status; o.reachable && m.current(s) && s.Leader != 0 {
			named = s.Leader
		}
	}
	if own, reachable := m.saidBy(named); reachable && m.current(own) && own.Role != consensuspb.Status_LEADER {
		return 0
	}
	return named
}

// publisher is whom the leader names, else whom anybody names at this term.
func (m *merge) publisher(leader uint64) uint64 {
	if own, reachable := m.saidBy(leader); reachable && m.current(own) && own.Publisher != 0 {
		return own.Publisher
	}
	for _, o := range m.at {
		if s := o.status; o.reachable && m.current(s) && s.Publisher != 0 {
			return s.Publisher
		}
	}
	return 0
}

func (m *merge) current(s *consensuspb.Status) bool {
	return logid.Epoch(s.Epoch) == m.epoch && logid.Term(s.Term) == m.term
}
