package etcdimport

import (
	"cmp"
	"slices"

	"github.com/quartet-kv/quartet/proto/importpb"
)

// ballots holds the ballots of the members that have responded, the local one included, by member ID.
type ballots map[uint64]*importpb.Ballot

// compareLogs orders logs as Raft does: by the term of the last entry, then by its index.
func compareLogs(a, b *importpb.Ballot) int {
	return cmp.Or(cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.LastIndex, b.LastIndex))
}

// voters returns the members whose votes count for the owner of a ballot.
func voters(of *importpb.Ballot) []uint64 {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(of.CommittedVoters, of.LatestVoters))))
}

// isQuorum reports whether the members that match are a quorum for the owner of a ballot.
func isQuorum(of *importpb.Ballot, matches func(id uint64) bool) bool {
	for _, ids := range [][]uint64{of.CommittedVoters, of.LatestVoters} {
		count := 0
		for _, id := range ids {
			if matches(id) {
				count++
			}
		}
		if count <= len(ids)/2 {
			return false
		}
	}
	return true
}

func (b ballots) has(id uint64) bool { return b[id] != nil }

// missing returns the voters of a ballot's owner that have not responded.
func (b ballots) missing(of *importpb.Ballot) []uint64 { return slices.DeleteFunc(voters(of), b.has) }

// result returns the result that any member has, or nil.
func (b ballots) result() *importpb.Result {
	for _, ballot := range b {
		if ballot.Result != nil {
			return ballot.Result
		}
	}
	return nil
}

func (b ballots) votesFor(candidate *importpb.Ballot) (count int) {
	for _, ballot := range b {
		if ballot.Vote == candidate.MemberId {
			count++
		}
	}
	return count
}

// choose returns the member to vote for, or 0 if there is none yet. It prefers the candidate with the
// most votes, so that members that start at different times do not split their votes.
func (b ballots) choose(self *importpb.Ballot) uint64 {
	var best *importpb.Ballot
	for id, c := range b {
		if compareLogs(c, self) < 0 || !slices.Contains(c.LatestVoters, id) || !isQuorum(c, b.has) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(b.votesFor(c), b.votesFor(best)), compareLogs(c, best), cmp.Compare(id, best.MemberId)) > 0 {
			best = c
		}
	}
	return best.GetMemberId()
}

// elected reports whether the owner of a ballot is the source.
func (b ballots) elected(self *importpb.Ballot) bool {
	if b.hasQuorumOfVotes(self) {
		return true
	}
	// Nobody votes twice. If all have voted and nobody has won, the most up-to-date log wins.
	for id, other := range b {
		if len(b.missing(other)) > 0 || other.Vote == 0 || b.hasQuorumOfVotes(other) {
			return false
		}
		if slices.Contains(other.LatestVoters, id) && cmp.Or(compareLogs(other, self), cmp.Compare(id, self.MemberId)) > 0 {
			return false
		}
	}
	return slices.Contains(self.LatestVoters, self.MemberId)
}

func (b ballots) hasQuorumOfVotes(candidate *importpb.Ballot) bool {
	return isQuorum(candidate, func(id uint64) bool { return b[id].GetVote() == candidate.MemberId })
}
