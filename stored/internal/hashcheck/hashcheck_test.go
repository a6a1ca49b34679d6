package hashcheck

import "testing"

func TestJudge(t *testing.T) {
	own := Answer{
		Positions: []Position{{Index: 100, Revision: 50, Compact: 4, Chain: 1}, {Index: 110, Revision: 55, Compact: 4, Chain: 2}},
		Hash:      Hash{Revision: 50, Sum: 1},
	}
	// hashed is a peer with the local store's position, and at one that has no hash for the local store's revision.
	hashed := func(sum uint64) Answer {
		return Answer{Positions: own.Positions[:1], Hash: Hash{Revision: 50, Sum: sum}}
	}
	at := func(index uint64, revision, compact int64, chain uint64) Answer {
		return Answer{Positions: []Position{{index, revision, compact, chain}}}
	}
	both := func(a Answer) []Answer { return []Answer{a, a} }
	compacted := Answer{Positions: []Position{{Index: 120, Revision: 55, Compact: 5}}, Hash: Hash{Revision: 50, Compact: 5, Sum: 7}}
	for _, c := range []struct {
		name    string
		others  []Answer
		members int
		want    verdict
	}{
		{"alone", nil, 1, unsuspicious},
		{"all agree", both(hashed(1)), 3, unsuspicious},
		{"another is odd", []Answer{hashed(1), hashed(2)}, 3, unsuspicious},
		{"this one is odd", both(hashed(2)), 3, diverged},
		{"one against one, one silent", []Answer{hashed(2)}, 3, unsuspicious},
		{"one against one", []Answer{hashed(2)}, 2, undecided},
		{"all differ", []Answer{hashed(2), hashed(3)}, 3, undecided},
		{"two against two", []Answer{hashed(1), hashed(2), hashed(2)}, 4, undecided},
		{"two against three", []Answer{hashed(1), hashed(2), hashed(2), hashed(2)}, 5, diverged},
		{"compacted later", both(compacted), 3, unsuspicious},

		{"the peers lag", both(at(90, 40, 2, 9)), 3, unsuspicious},
		{"the peers lag by entries without a revision", both(at(99, 50, 4, 9)), 3, unsuspicious},
		{"this one lags", both(at(500, 400, 300, 9)), 3, unsuspicious},
		{"between the two positions", both(at(105, 53, 4, 9)), 3, unsuspicious},

		{"an extra revision", both(at(100, 49, 4, 0)), 3, diverged},
		{"a missing revision", both(at(110, 56, 4, 0)), 3, diverged},
		{"ahead under load", []Answer{at(103, 20, 4, 8), at(107, 22, 4, 9)}, 3, diverged},
		{"behind under load", []Answer{at(103, 80, 4, 8), at(107, 82, 4, 9)}, 3, diverged},
		{"ahead of one peer", []Answer{at(103, 20, 4, 9)}, 2, undecided},
		{"behind one peer", []Answer{at(103, 80, 4, 9)}, 2, undecided},
		{"three revisions", []Answer{at(100, 48, 4, 0), at(100, 49, 4, 0)}, 3, undecided},
		{"an extra compaction", both(at(105, 53, 3, 9)), 3, diverged},
		{"a missing compaction", both(at(105, 53, 5, 9)), 3, diverged},
		{"other commands without a revision", both(at(100, 50, 4, 9)), 3, diverged},
		{"two against one, one lags", []Answer{at(100, 49, 4, 9), at(100, 49, 4, 9), at(90, 40, 4, 8)}, 4, unsuspicious},
	} {
		got := judge(Round{Own: own, Others: c.others, Members: c.members})
		if got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
