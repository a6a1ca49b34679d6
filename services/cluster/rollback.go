package cluster

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// If the disks of a quorum are rolled back, the cluster keeps its history ID but loses committed entries. A daemon
// that has run since before the rollback has a session, a cache or a claim that depends on these entries. The Directory
// remembers these dependencies, and compares them with the log of each leader before it publishes that leader. A leader
// that lacks one may itself be left over from before a rollback, so only its read index proves the loss.

const (
	// dependenciesMax limits the leaderships of which the Directory remembers an entry. The oldest give way.
	dependenciesMax = 8
	// probeMax limits the wait for the read index of a suspect leader.
	probeMax = 10 * time.Second
)

// DependOn records that the daemon's state depends on a committed entry. Run returns ErrReplaced if the cluster loses that entry.
func (d *Directory) DependOn(at logid.ID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.merge.dependOn(at)
}

// dependOn keeps the furthest entry of each leadership.
func (m *merge) dependOn(at logid.ID) {
	if at.Epoch != m.history.Epoch || at.Term == 0 {
		return
	}
	for i, known := range slices.Backward(m.dependencies) {
		if known.Term == at.Term && known.Leadership == at.Leadership {
			m.dependencies[i].Index = max(known.Index, at.Index)
			return
		}
	}
	m.dependencies = append(m.dependencies[max(0, len(m.dependencies)+1-dependenciesMax):], at)
}

// currentLog describes the cluster's log up to the first entry of its latest leader. Every store precedes that entry or
// descends from it, unless the store has abandoned entries. Until a leader has committed an entry, the log of an elected
// leader counts, because the cluster may wait for a state transfer. Before a starting member knows a leader, its own
// committed entries count.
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
	if own := m.at[m.local]; m.starting && !m.led && own != nil && own.reachable {
		return logid.LineageFromProto(own.status.Lineage).UpTo(logid.Index(own.status.Commit))
	}
	return m.begun
}

// lacksDependency reports whether a status names a leader whose log lacks a dependency of its own term or an earlier one.
func (m *merge) lacksDependency(s *consensuspb.Status) bool {
	if s.Leader == 0 {
		return false
	}
	log := leadersLog(s)
	return slices.ContainsFunc(m.dependencies, func(at logid.ID) bool {
		return uint64(at.Term) <= s.Term && logid.LineageAt(at).Compare(log) == logid.Diverged
	})
}

// leadersLog describes the log of the leader that a status names. A leader's status without a lineage gives only the end of its log.
func leadersLog(s *consensuspb.Status) logid.Lineage {
	if s.Lineage == nil && s.Role == consensuspb.Status_LEADER {
		return logid.LineageAt(logid.ID{Index: logid.Index(s.Last), Term: logid.Term(s.Term)})
	}
	return logid.LineageFromProto(s.Lineage)
}

// suspects returns the statuses, by address, that name a leader which lacks a dependency or precedes a known term.
// It omits the other members while the local member decides.
func (m *merge) suspects() map[string]*consensuspb.Status {
	known := m.term
	for _, at := range m.dependencies {
		known = max(known, at.Term)
	}
	found := map[string]*consensuspb.Status{}
	for addr, o := range m.at {
		switch s := o.status; {
		case addr != m.local && m.localDecides():
		case o.refused != nil:
			found[addr] = o.refused
		case o.reachable && s.Leader != 0 && (logid.Term(s.Term) < known || m.lacksDependency(s)):
			found[addr] = s
		}
	}
	return found
}

// confirmsLeader reports whether a member obtains a read index from the leadership that its status has named. For a
// suspect, that proves a rollback: no quorum confirms a deposed leader, and any other has all committed entries.
func (d *Directory) confirmsLeader(ctx context.Context, addr string, s *consensuspb.Status) bool {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	conn, err := d.config.Dialer.Dial(addr, dial.Control)
	if err != nil {
		return false
	}
	stream, err := consensuspb.NewReadIndexesClient(historyConn{conn, d}).Stream(ctx)
	if err != nil {
		return false
	}
	_ = stream.Send(&consensuspb.ReadIndexRequest{}) // Recv returns the error
	response, err := stream.Recv()
	return err == nil && response.Read.GetEpoch() == s.Epoch && response.Term == s.Term &&
		logid.LineageAt(logid.FromProto(response.Read)).Compare(leadersLog(s)) != logid.Diverged
}
