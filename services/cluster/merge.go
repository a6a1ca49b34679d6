package cluster

import (
	"cmp"
	"context"
	"slices"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// merge holds the last status of each address, and combines these statuses into a View.
type merge struct {
	clusterID uint64
	// configured is set if clusterID is Config.ClusterID.
	configured bool
	seeds      []string
	local      string // Config.Local
	at         map[string]*observed
	// history is the followed one, zero until choose has selected it. Its epoch never goes down,
	// nor does term within an epoch, so that a View's do not.
	history logid.History
	term    logid.Term
	// logs are the numbers that the membership of that history has for each member's log. They
	// distinguish histories that have no ID yet.
	logs map[uint64]uint64
	// led is set once a member of the followed history has reported a leader.
	led bool
	// starting is set until the start of the local member has ended (local.go).
	starting bool
	// seedsTimedOut is set when choose must no longer wait for seeds that do not answer.
	seedsTimedOut bool
	// absentTicks counts the ticks since a member of the followed history was reachable.
	absentTicks int
	// dependencies are the committed entries on which the daemon's state depends, one for each leadership.
	dependencies []logid.ID
	// begun describes the log up to the first entry of the leader of term. That entry is committed.
	begun logid.Lineage
}

type observed struct {
	stop      context.CancelFunc
	seed      bool
	status    *consensuspb.Status
	reachable bool
	// tried is set once the address has answered or failed.
	tried bool
	// other is the current status of an address that is not in the followed history, or nil.
	other *consensuspb.Status
	// refused is the current status if it names a leader that lacks a dependency or bypasses the local member, or nil.
	// The member then counts as unreachable.
	refused *consensuspb.Status
	// usurped is set if the address has belonged to the followed history, and now belongs to an established other one.
	usurped bool
	// ledTerm is the last term for which the member has named a leader. It is 0 while the member is unconfirmed.
	ledTerm uint64
}

func newMerge(c Config) *merge {
	return &merge{
		clusterID: c.ClusterID, configured: c.ClusterID != 0, seeds: c.Seeds, local: c.Local, starting: c.Local != "",
		at: make(map[string]*observed), logs: make(map[uint64]uint64),
	}
}

// observeSeeds starts one observer for each seed.
func (m *merge) observeSeeds(observe func(addr string) context.CancelFunc) {
	for _, addr := range m.seeds {
		if m.at[addr] == nil {
			m.at[addr] = &observed{stop: observe(addr), seed: true}
		}
	}
}

// on records an event. It returns an error if the event's status belongs to another cluster or history.
func (m *merge) on(e event) error {
	o := m.at[e.addr]
	if o == nil {
		return nil // an observer that was stopped meanwhile
	}
	o.reachable, o.usurped, o.tried, o.other, o.refused = false, false, true, e.status, nil
	if s := e.status; s != nil && m.history.Epoch != 0 && m.foreign(s) == nil {
		m.accept(o, s)
	}
	m.choose()
	if m.starting && e.addr == m.local {
		m.onStarting(e)
	}
	if o.other == nil {
		return nil
	}
	established := o.other.Leader != 0 || logid.HistoryOf(o.other).ID != 0 && m.local != "" // a joining member knows no leader yet
	o.usurped = o.status != nil && established && !m.eligible(o.other) && (m.local == "" || m.local == e.addr)
	if m.history.Epoch == 0 && m.eligible(o.other) {
		return nil // no history is chosen yet
	}
	return m.foreign(o.other)
}

// accept takes a status of the followed history, unless it names a leader that the daemon must not follow. A term counts
// only once it has a leader, because a candidate can lose its term in a crash. The term of an unconfirmed member does not
// count, because the cluster may have been rolled back.
func (m *merge) accept(o *observed, s *consensuspb.Status) {
	o.other, m.absentTicks = nil, 0
	if m.lacksDependency(s) || (o != m.at[m.local] && m.bypassesLocal(s)) {
		o.refused = s
		return
	}
	o.status, o.reachable = s, true
	if s.Unconfirmed {
		o.ledTerm = 0
	} else if s.Leader != 0 {
		o.ledTerm, m.term, m.led = s.Term, max(m.term, logid.Term(s.Term)), true
		if m.current(s) && s.Lineage != nil {
			m.begun = logid.LineageFromProto(s.Lineage).Begun()
			first, term := m.begun.Last()
			m.dependOn(m.begun.Identify(logid.ID{Epoch: m.history.Epoch, Index: first, Term: term}))
		}
	}
	m.record(s)
}

func (m *merge) record(s *consensuspb.Status) {
	m.history.ID, m.history.Seed = cmp.Or(m.history.ID, logid.HistoryOf(s).ID), cmp.Or(m.history.Seed, s.Seed)
	for _, member := range s.Members {
		m.logs[member.Id] = cmp.Or(m.logs[member.Id], member.Log)
	}
}

// foreign is why a status is not of the history that is known.
func (m *merge) foreign(s *consensuspb.Status) error {
	if m.clusterID != 0 && s.ClusterId != m.clusterID {
		return errOtherCluster
	}
	other := func(member, log uint64) bool { return log != 0 && m.logs[member] != 0 && m.logs[member] != log }
	listsOther := slices.ContainsFunc(s.Members, func(row *consensuspb.Member) bool { return other(row.Id, row.Log) })
	if m.history.Differs(logid.HistoryOf(s)) || other(s.MemberId, s.Log) || listsOther {
		return errOtherHistory
	}
	return nil
}

// replaced reports whether the daemon must restart to follow another history. That is so in two cases:
//
//   - Another history has taken over an address of the followed one, and no member of the followed one is reachable.
//     The local member needs no such condition, because the daemon follows only its history.
//   - The history that was chosen at the start never had a leader, and another history of the cluster has one.
func (m *merge) replaced() bool {
	for _, o := range m.at {
		if o.usurped && (m.local != "" || !m.anyReachable()) {
			return true
		}
		if m.local == "" && m.history.Epoch != 0 && !m.led && m.leadsInstead(o.other) {
			return true
		}
	}
	return false
}

// leadsInstead reports whether s, which may be nil, names a leader of the cluster that the daemon is meant for. The daemon
// may follow a wrongly restored member, which has its own cluster ID. The cluster of s then lists that member's address.
// After the member's removal, the cluster still runs at the addresses that the member lists.
func (m *merge) leadsInstead(s *consensuspb.Status) bool {
	isFollowed := func(member *consensuspb.Member) bool {
		o := m.at[member.ConsensusAddress]
		return o != nil && o.reachable
	}
	if s.GetLeader() == 0 {
		return false
	}
	return s.ClusterId == m.clusterID || (!m.configured && (slices.ContainsFunc(s.Members, isFollowed) || m.mostlyBelongsTo(s.ClusterId)))
}

// mostlyBelongsTo reports whether another cluster answers at the addresses of most members of the followed history.
func (m *merge) mostlyBelongsTo(cluster uint64) bool {
	members, taken := m.advanced().GetMembers(), 0
	for _, member := range members {
		if o := m.at[member.ConsensusAddress]; o != nil && o.other != nil && o.other.ClusterId == cluster {
			taken++
		}
	}
	return taken > len(members)/2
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

// advanced returns the status that had seen most of the log when it was sent. A member that names a leader has an
// entry of that leader's term, so the term is compared before the index, as in logid.ID.Before.
func (m *merge) advanced() *consensuspb.Status {
	best := &observed{}
	for _, o := range m.at {
		if o.status != nil && (best.status == nil || cmp.Or(cmp.Compare(o.ledTerm, best.ledTerm), compareAdvance(o.status, best.status)) > 0) {
			best = o
		}
	}
	return best.status
}

// compareAdvance also compares MembersIndex, because a member can report a new membership before it reports the
// commit index of that change.
func compareAdvance(a, b *consensuspb.Status) int {
	return cmp.Or(
		cmp.Compare(a.Commit, b.Commit), cmp.Compare(a.MembersIndex, b.MembersIndex),
		cmp.Compare(a.Term, b.Term), cmp.Compare(len(a.Members), len(b.Members)),
	)
}

// view is the merged state, in structures of its own.
func (m *merge) view() View {
	v := View{ClusterID: m.clusterID, Epoch: m.history.Epoch, HistoryID: m.history.ID, Term: m.term, log: m.currentLog()}
	best := m.advanced()
	if best == nil {
		return v
	}
	v.MembersIndex = best.MembersIndex
	for _, member := range best.Members {
		row := Member{Member: member}
		row.Status, row.Reachable = m.saidBy(member.Id)
		v.Members = append(v.Members, row)
	}
	slices.SortFunc(v.Members, func(a, b Member) int { return cmp.Compare(a.Id, b.Id) })
	if local := m.at[m.local]; local != nil {
		v.Local = local.status.GetMemberId()
	}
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

// leader returns the leader that the reachable members name for the current term. It returns 0 if that member reports
// that it no longer leads this term.
func (m *merge) leader() uint64 {
	var named uint64
	for _, o := range m.at {
		if s := o.status; o.reachable && m.current(s) && s.Leader != 0 {
			named = s.Leader
		}
	}
	if own, reachable := m.saidBy(named); reachable && (logid.Term(own.Term) > m.term || m.current(own) && own.Role != consensuspb.Status_LEADER) {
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
	return logid.Term(s.Term) == m.term
}
