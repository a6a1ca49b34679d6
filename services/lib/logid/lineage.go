package logid

import (
	"math"
	"slices"
	"sort"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// leadershipsMax limits a Lineage. The oldest leaderships give way.
// The cluster simulation lowers it.
var leadershipsMax = 256

// Lineage describes a log by the leaderships that have written it.
//
// An index and a term identify an entry only while no disk goes back in time. After a rollback, a quorum can write other
// entries at the same indexes, and even in the same terms. Each leader therefore draws a random ID and writes it to the
// log. Two logs that have an entry of the same leadership at one index are equal up to that index.
//
// A Lineage is a value: its methods never change it. The zero value describes an empty log.
type Lineage struct {
	leaderships []leadership // in the order of the log; the entries before the first one are unknown
	last        Index
}

// leadership describes the entries of one term. first is the first known entry. id is 0 if it is unknown, as in the entries
// of release 0.4.0 or older.
type leadership struct {
	first Index
	term  Term
	id    uint64
}

// Relation is the result of Lineage.Compare.
type Relation int

// The relations of one log to another.
const (
	// Unknown means that the end of the shorter log is older than the other's oldest leadership.
	Unknown Relation = iota
	// Same, Earlier and Later mean that the shorter log is a prefix of the other.
	Same
	Earlier
	Later
	// Diverged means that the logs have different entries at one index.
	Diverged
)

// LineageAt describes a log of which only the last position is known.
func LineageAt(at ID) Lineage {
	if at.Index == 0 || at.Term == 0 {
		return Lineage{last: at.Index}
	}
	return Lineage{}.Append(at.Index, at.Term, at.Leadership)
}

// Last returns the index and the term of the last entry. The term is 0 if it is unknown.
func (l Lineage) Last() (Index, Term) { return l.last, l.TermAt(l.last) }

// TermAt returns the term of an entry, or 0 if it is unknown.
func (l Lineage) TermAt(index Index) Term {
	if index > l.last {
		return 0
	}
	return l.at(index).term
}

// Identify returns a position with the ID of its leadership, if the lineage has that entry.
func (l Lineage) Identify(at ID) ID {
	if l.TermAt(at.Index) == at.Term {
		at.Leadership = l.at(at.Index).id
	}
	return at
}

// count returns the number of leaderships that have begun at an index or before it.
func (l Lineage) count(index Index) int {
	return sort.Search(len(l.leaderships), func(i int) bool { return l.leaderships[i].first > index })
}

// at returns the leadership of an entry, or the zero leadership.
func (l Lineage) at(index Index) leadership {
	if n := l.count(index); n > 0 {
		return l.leaderships[n-1]
	}
	return leadership{}
}

// UpTo returns the lineage of the entries up to an index.
func (l Lineage) UpTo(index Index) Lineage {
	index = min(index, l.last)
	return Lineage{l.leaderships[:l.count(index)], index}
}

// Continued returns the lineage in which the last leadership writes entries for ever.
func (l Lineage) Continued() Lineage { return Lineage{l.leaderships, math.MaxUint64} }

// Begun returns the lineage up to the first entry of the last leadership.
func (l Lineage) Begun() Lineage { return l.UpTo(l.at(l.last).first) }

// Append returns the lineage after an entry has replaced those from its index on. Entries between the end of l and that
// index must have l's last term. id is the ID of the entry's leadership, or 0 if the entry does not show it.
func (l Lineage) Append(index Index, term Term, id uint64) Lineage {
	kept := l.leaderships[:l.count(index-1)]
	switch n := len(kept); {
	case n == 0 || kept[n-1].term != term:
		kept = append(slices.Clip(kept[max(0, n+1-leadershipsMax):]), leadership{index, term, id})
	case id != 0 && kept[n-1].id != id:
		kept = slices.Clone(kept)
		kept[n-1].id = id
	}
	return Lineage{kept, index}
}

// SameLeaderships reports whether l and o differ at most in the number of entries of the last leadership.
func (l Lineage) SameLeaderships(o Lineage) bool {
	n := len(l.leaderships)
	return n == len(o.leaderships) && (n == 0 || &l.leaderships[0] == &o.leaderships[0] || slices.Equal(l.leaderships, o.leaderships))
}

// Compare returns the relation of l to o. Leaderships without an ID are compared by their terms alone.
func (l Lineage) Compare(o Lineage) Relation {
	prefix, shorter, longer := Same, l, o
	if l.last < o.last {
		prefix = Earlier
	} else if l.last > o.last {
		prefix, shorter, longer = Later, o, l
	}
	result := Unknown
	for index := shorter.last; index > 0; result = prefix {
		a, b := shorter.at(index), longer.at(index)
		switch {
		case a.term != 0 && b.term == 0 && len(longer.leaderships) > 0 && a.term > longer.leaderships[0].term:
			return Diverged // terms never decrease along a log
		case a.term == 0 || b.term == 0:
			return result
		case a.term != b.term, a.id != 0 && b.id != 0 && a.id != b.id:
			return Diverged
		case a.id != 0 && a.id == b.id:
			return prefix
		}
		index = max(a.first, b.first) - 1
	}
	return prefix
}

// Strays reports whether a store with the lineage l must not serve a caller that follows a log. That is so if they
// have diverged, or if l has forgotten the log's last leadership and may therefore precede a rollback. Unlike Diverged,
// it is no proof: a caller that is merely out of date is served once it knows a later leader.
func (l Lineage) Strays(log Lineage) bool {
	_, term := log.Last()
	forgotten := term != 0 && len(l.leaderships) > 0 && term < l.leaderships[0].term
	return forgotten || l.RepeatsTerm(log) || l.Compare(log) == Diverged
}

// RepeatsTerm reports whether l and o have different leaderships of one term.
func (l Lineage) RepeatsTerm(o Lineage) bool {
	for i, j := len(l.leaderships)-1, len(o.leaderships)-1; i >= 0 && j >= 0; {
		a, b := l.leaderships[i], o.leaderships[j]
		if a.term == b.term && a.id != 0 && b.id != 0 {
			return a.id != b.id // one leadership has one past
		}
		if a.term >= b.term {
			i--
		} else {
			j--
		}
	}
	return false
}

// Proto returns the message for l.
func (l Lineage) Proto() *logpb.Lineage {
	p := &logpb.Lineage{Last: uint64(l.last)}
	for _, one := range l.leaderships {
		p.Firsts, p.Terms, p.Ids = append(p.Firsts, uint64(one.first)), append(p.Terms, uint64(one.term)), append(p.Ids, one.id)
	}
	return p
}

// LineageFromProto reads a message, which may be nil. The leaderships of a malformed message are unknown.
func LineageFromProto(p *logpb.Lineage) Lineage {
	unknown := Lineage{last: Index(p.GetLast())}
	n := len(p.GetFirsts())
	if n > leadershipsMax || n != len(p.GetTerms()) || n != len(p.GetIds()) {
		return unknown
	}
	l, before := unknown, leadership{}
	for i := range n {
		one := leadership{Index(p.Firsts[i]), Term(p.Terms[i]), p.Ids[i]}
		if one.first <= before.first || one.term <= before.term || one.first > l.last {
			return unknown
		}
		l.leaderships, before = append(l.leaderships, one), one
	}
	return l
}
