package etcdimport

import (
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/importpb"
)

// TestElection lets members with random logs vote while each sees random peers. At most one member may
// ever be elected, a quorum of logs must not be ahead of its log, and one is elected once all see all.
func TestElection(t *testing.T) {
	splits := 0
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		all := randomBallots(random)
		elected := map[uint64]bool{}
		step := func(id uint64, visible float64) {
			seen := ballots{id: all[id]}
			for peer := range uint64(len(all)) {
				if random.Float64() < visible {
					seen[peer+1] = all[peer+1]
				}
			}
			if all[id].Vote == 0 {
				self := proto.CloneOf(all[id])
				self.Vote = seen.choose(self)
				all[id], seen[id] = self, self
			}
			if seen.elected(all[id]) {
				elected[id] = true
			}
		}
		for range 20 {
			step(1+random.Uint64N(uint64(len(all))), 0.5)
		}
		for i := range uint64(2 * len(all)) {
			step(1+i%uint64(len(all)), 1)
		}
		if len(elected) != 1 {
			t.Fatalf("seed %d: elected %v of %v", seed, elected, all)
		}
		for id := range elected {
			if !isQuorum(all[id], func(voter uint64) bool { return compareLogs(all[id], all[voter]) >= 0 }) {
				t.Fatalf("seed %d: %d may lack committed entries: %v", seed, id, all)
			}
			if !all.hasQuorumOfVotes(all[id]) {
				splits++
			}
		}
	}
	if splits == 0 {
		t.Error("no election had split votes")
	}
}

// randomBallots returns one to five members. The last one may have been added by an uncommitted entry.
func randomBallots(random *rand.Rand) ballots {
	var ids []uint64
	for id := range 1 + random.Uint64N(5) {
		ids = append(ids, id+1)
	}
	committed := ids
	if len(ids) > 1 && random.IntN(3) == 0 {
		committed = ids[:len(ids)-1]
	}
	all := ballots{}
	for _, id := range ids {
		all[id] = &importpb.Ballot{MemberId: id, LastTerm: random.Uint64N(2), LastIndex: random.Uint64N(4), CommittedVoters: committed, LatestVoters: ids}
	}
	return all
}

func TestMinorityDoesNotVote(t *testing.T) {
	ids := []uint64{1, 2, 3}
	self := &importpb.Ballot{MemberId: 1, LastTerm: 9, CommittedVoters: ids, LatestVoters: ids}
	if seen := (ballots{1: self}); seen.choose(self) != 0 || seen.elected(self) {
		t.Error("one member of three has voted or is elected")
	}
}
