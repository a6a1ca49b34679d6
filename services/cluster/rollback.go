package cluster

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/logid"
)

// If the disks of a quorum are rolled back, the cluster keeps its history ID but loses committed entries. A daemon
// that has run since before the rollback has a session, a cache or a claim that depends on these entries. The Directory
// remembers these dependencies, and compares them with the log of each leader before it publishes that leader.

const (
	// dependenciesMax limits the leaderships of which the Directory remembers an entry. The oldest give way.
	dependenciesMax = 8
	// termProbeMax limits the wait for the read index of a leader whose term is lower than a known one.
	termProbeMax = 10 * time.Second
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

// rolledBack reports whether the log of a leader lacks a dependency. A leader has all committed entries up to its own
// term. It may lack those of later terms, because it may have been deposed; probeTerm handles that case.
func (m *merge) rolledBack() bool {
	for _, o := range m.at {
		if !o.reachable || o.ledTerm != o.status.Term || o.status.Leader == 0 {
			continue
		}
		log := leadersLog(o.status)
		lost := func(at logid.ID) bool {
			return uint64(at.Term) <= o.ledTerm && logid.LineageAt(at).Compare(log) == logid.Diverged
		}
		if slices.ContainsFunc(m.dependencies, lost) {
			return true
		}
	}
	return false
}

// leadersLog describes the log of the leader that a status names. Release 0.4.0 states only the end of its own log.
func leadersLog(s *consensuspb.Status) logid.Lineage {
	if s.Lineage == nil && s.Role == consensuspb.Status_LEADER {
		return logid.LineageAt(logid.ID{Index: logid.Index(s.Last), Term: logid.Term(s.Term)})
	}
	return logid.LineageFromProto(s.Lineage)
}

// inOutdatedTerm returns the address of a reachable member that names the leader of a term before the highest known one, or "".
// known has that term and its epoch.
func (m *merge) inOutdatedTerm() (addr string, known logid.ID) {
	known = logid.ID{Epoch: m.history.Epoch, Term: m.term}
	for _, at := range m.dependencies {
		known.Term = max(known.Term, at.Term)
	}
	for addr, o := range m.at {
		if o.reachable && o.status.Leader != 0 && logid.Term(o.status.Term) < known.Term {
			return addr, known
		}
	}
	return "", known
}

// probeTerm signals lower if a member obtains a read index in a term before one that already had a leader. That proves a
// rollback, because no quorum confirms a deposed leader.
func (d *Directory) probeTerm(ctx context.Context, addr string, known logid.ID, lower chan<- struct{}) {
	ctx, cancel := context.WithTimeout(ctx, termProbeMax)
	defer cancel()
	conn, err := d.config.Dialer.Dial(addr, dial.Control)
	if err != nil {
		return
	}
	stream, err := consensuspb.NewReadIndexesClient(historyConn{conn, d}).Stream(ctx)
	if err != nil {
		return
	}
	_ = stream.Send(&consensuspb.ReadIndexRequest{}) // Recv returns the error
	response, err := stream.Recv()
	if err == nil && logid.Epoch(response.Read.GetEpoch()) == known.Epoch && logid.Term(response.Term) < known.Term {
		select {
		case lower <- struct{}{}:
		default:
		}
	}
}
