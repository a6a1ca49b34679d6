package logid

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// model is a log with its lineage. An entry is the ID of the leadership that has written it.
type model struct {
	entries []uint64
	lineage Lineage
}

// branch returns a prefix of m, which further leaderships continue. They repeat the terms of other branches.
func (m model) branch(r *rand.Rand, leaderships int) model {
	n := r.IntN(len(m.entries) + 1)
	b := model{slices.Clone(m.entries[:n]), m.lineage.UpTo(Index(n))}
	_, term := b.lineage.Last()
	if n > 0 && term == 0 {
		return m // the prefix is older than the lineage
	}
	for range leaderships {
		id := r.Uint64() | 1
		term += 1 + Term(r.IntN(2))
		for range 1 + r.IntN(4) {
			b.entries = append(b.entries, id)
			b.lineage = b.lineage.Append(Index(len(b.entries)), term, id)
		}
	}
	return b
}

func (m model) compare(o model) Relation {
	n := min(len(m.entries), len(o.entries))
	switch {
	case !slices.Equal(m.entries[:n], o.entries[:n]):
		return Diverged
	case len(m.entries) < len(o.entries):
		return Earlier
	case len(m.entries) > len(o.entries):
		return Later
	}
	return Same
}

func TestCompareAgreesWithTheEntries(t *testing.T) {
	r, logs := rand.New(rand.NewPCG(1, 2)), []model{{}}
	for range 300 {
		logs = append(logs, logs[r.IntN(len(logs))].branch(r, []int{0, 1, 5, 2 * leadershipsMax}[r.IntN(4)]))
	}
	seen := map[Relation]bool{}
	for _, a := range logs {
		sent := LineageFromProto(a.lineage.Proto())
		for _, b := range logs {
			got, want := sent.Compare(b.lineage), a.compare(b)
			common := Index(min(len(a.entries), len(b.entries)))
			tooOld := a.lineage.TermAt(common) == 0 || b.lineage.TermAt(common) == 0
			if got != want && (got != Unknown || !tooOld) || len(sent.leaderships) > leadershipsMax {
				t.Fatalf("Compare returned %d, want %d", got, want)
			}
			if sent.RepeatsTerm(b.lineage) && want != Diverged {
				t.Fatal("a prefix repeats a term")
			}
			seen[got] = true
		}
	}
	if len(seen) != 5 {
		t.Errorf("the logs have only the relations %v", seen)
	}
}

func TestLeadershipsWithoutAnIDAreComparedByTheirTerms(t *testing.T) {
	log := Lineage{}.Append(1, 2, 20).Append(10, 3, 0).Append(20, 3, 0)
	for name, c := range map[string]struct {
		other Lineage
		want  Relation
	}{
		"only the position":            {LineageAt(ID{Index: 15, Term: 3}), Earlier},
		"another term":                 {LineageAt(ID{Index: 15, Term: 2}), Diverged},
		"no term":                      {LineageAt(ID{Index: 15}), Unknown},
		"the term begins elsewhere":    {Lineage{}.Append(1, 2, 20).Append(12, 3, 30).Append(20, 3, 0), Diverged},
		"another earlier leadership":   {Lineage{}.Append(1, 2, 21).Append(10, 3, 30).Append(20, 3, 0), Diverged},
		"the other log knows the ID":   {Lineage{}.Append(1, 2, 20).Append(10, 3, 0).Append(11, 3, 30).Append(25, 3, 0), Later},
		"an overwritten leadership":    {log.Append(21, 4, 40).Append(21, 5, 0).UpTo(20), Same},
		"a message with unequal lists": {LineageFromProto(&logpb.Lineage{Firsts: []uint64{1}, Last: 15}), Unknown},
	} {
		if got := c.other.Compare(log); got != c.want {
			t.Errorf("%s: Compare returned %d, want %d", name, got, c.want)
		}
	}
}
