package heal

import (
	"slices"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Dispute is the evidence about a peer that cannot exchange Raft messages with the local member.
type Dispute struct {
	Local, Peer *consensuspb.Status
	// Conflict is true if the two logs have different committed entries.
	Conflict bool
	// CommittedTerm is the term of an entry that the local member had committed before it asked the peer, or 0.
	CommittedTerm uint64
	// PeerLeads is true if the peer leads, and a quorum has just confirmed that.
	PeerLeads bool
}

// Judge returns the fault for which the local member must give up its log, or "" if the member continues. Both
// members call it, and it finds a fault for at most one of them.
func Judge(d *Dispute) Fault {
	local, peer := d.Local, d.Peer
	sameCluster := local.ClusterId == peer.ClusterId
	switch differ := logid.HistoryOf(local).Differs(logid.HistoryOf(peer)); {
	case sameCluster && !differ:
		if d.PeerLeads && (d.Conflict || d.precedesCommit()) && outvotes(peer, local) {
			return Abandoned
		}
	case !local.SelfHeal:
	case sameCluster && d.PeerLeads && peer.Epoch > local.Epoch && slices.Contains(peer.Removed, local.MemberId) && isJoining(local):
		return Superseded
	case formedBeside(local, peer):
		return SecondCluster
	}
	return ""
}

// precedesCommit reports whether the peer has the local history, and a term before that of a committed entry. A quorum
// has left that term, so a quorum that confirms the peer as its leader proves a rollback without any lineage.
func (d *Dispute) precedesCommit() bool {
	return d.Peer.History != 0 && d.Peer.History == d.Local.History && d.Peer.Term < d.CommittedTerm
}

// outvotes reports whether a leader's quorum counts for more than the local member's. Two quorums exist only if one
// side was rolled back to a time when the cluster was smaller. The larger side then continues, unless the leader's quorum
// has too many of its voters. The local member may still receive the leader's heartbeats.
func outvotes(leader, local *consensuspb.Status) bool {
	theirs, ours := membership.List(leader.Members), membership.List(local.Members)
	if theirs.Voters() > ours.Voters() {
		return true
	}
	taken := theirs.Voters()/2 + 1 // the least number of local voters in the leader's quorum
	for _, m := range theirs {
		same := ours.Find(m.Id)
		if !m.Learner && (same == nil || same.Learner) {
			taken--
		}
	}
	hopeless := ours.Voters()-taken <= ours.Voters()/2
	return (theirs.Voters() == ours.Voters() || hopeless) && (local.Leader == 0 || local.Leader == leader.MemberId)
}

// isJoining reports whether a member has neither a vote nor a complete copy of the data, and so has nothing to lose.
func isJoining(st *consensuspb.Status) bool {
	return membership.List(st.Members).Find(st.MemberId).GetLearner() && !consensus.Complete(st)
}

// formedBeside reports whether the local history began without the peer, although the peer's history counts on the
// local member. A history that has included the peer's address cannot have overlooked the peer's data: then the
// peer has returned with an old directory. A restore or a later epoch is an operator's decision, unless it was automatic.
func formedBeside(local, peer *consensuspb.Status) bool {
	ours, theirs := membership.List(local.Members), membership.List(peer.Members)
	self, other := ours.Find(local.MemberId), theirs.Find(peer.MemberId)
	deliberate := (local.Origin > 1 || local.Epoch > peer.Epoch) && !local.AutoRestored
	if self == nil || other == nil || deliberate {
		return false
	}
	former := theirs.At(self)
	// An outdated list can give the second cluster another ID.
	related := local.ClusterId == peer.ClusterId || self.Token != 0 && former.GetToken() == self.Token && former.Name == self.Name
	overlooked := ours.At(other).GetLog() == 0 && !slices.Contains(local.Removed, peer.MemberId)
	return related && former.GetLog() != 0 && overlooked
}
