package hashcheck

import "testing"

func TestJudge(t *testing.T) {
	answer := func(hash uint64) Answer { return Answer{Epoch: 1, Revision: 9, Compact: 4, Hash: hash} }
	later := Answer{Epoch: 1, Revision: 9, Compact: 5, Hash: 7}
	for _, c := range []struct {
		name    string
		others  []Answer // own hash is 1
		members int
		want    verdict
	}{
		{"alone", nil, 1, unsuspicious},
		{"all agree", []Answer{answer(1), answer(1)}, 3, unsuspicious},
		{"another is odd", []Answer{answer(1), answer(2)}, 3, unsuspicious},
		{"this one is odd", []Answer{answer(2), answer(2)}, 3, diverged},
		{"one against one, one silent", []Answer{answer(2)}, 3, unsuspicious},
		{"one against one", []Answer{answer(2)}, 2, undecided},
		{"all differ", []Answer{answer(2), answer(3)}, 3, undecided},
		{"two against three", []Answer{answer(1), answer(2), answer(2), answer(2)}, 5, diverged},
		{"compacted elsewhere", []Answer{later, later}, 3, unsuspicious},
	} {
		if got := judge(answer(1), c.others, c.members); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
