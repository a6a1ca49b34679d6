package kv

import (
	"bytes"
	"slices"
	"sort"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/keyspace"
)

// pass evaluates comparisons of one target and one operator in a single walk over the union of their ranges. The walk
// can be suspended. Its memory grows with the comparisons, but not with the keys.
type pass struct {
	// all are the comparisons in the order of their operands. waiting and active have indexes of all.
	all []*etcdserverpb.Compare
	// waiting are the comparisons whose ranges the walk has not reached, in key order.
	waiting []int
	// active are the comparisons that have held for every key so far. Their ranges may have ended.
	active btree.Set[int]
	// held has the result so far of each comparison whose range has a key.
	held map[*etcdserverpb.Compare]bool
	// rest is the part of the union that is still to be walked.
	rest []Span
	// credit is the number of steps that the walk may take. It is negative if the last key cost more.
	credit int
}

func newPass(all []*etcdserverpb.Compare) *pass {
	slices.SortFunc(all, func(a, b *etcdserverpb.Compare) int {
		return order(&keyspace.Item{
			Value: a.GetValue(), Create: a.GetCreateRevision(), Mod: a.GetModRevision(), Version: a.GetVersion(), Lease: a.GetLease(),
		}, b)
	})
	p := &pass{all: all, held: make(map[*etcdserverpb.Compare]bool)}
	for i, c := range all {
		p.waiting = append(p.waiting, i)
		p.rest = append(p.rest, SpanOf(c.GetKey(), c.GetRangeEnd()))
	}
	slices.SortFunc(p.waiting, func(a, b int) int { return bytes.Compare(all[a].GetKey(), all[b].GetKey()) })
	p.rest = Union(p.rest)
	return p
}

// advance continues the walk for a number of steps, or until rest is empty.
func (p *pass) advance(src Source, steps int) error {
	p.credit += steps
	for p.credit > 0 && len(p.rest) > 0 {
		p.credit -= rangeSteps
		span := &p.rest[0]
		var hi []byte
		if span.Hi != "" {
			hi = []byte(span.Hi)
		}
		suspended := false
		err := src.Ascend([]byte(span.Lo), hi, 0, func(it *keyspace.Item) bool {
			p.visit(it)
			p.credit -= 1 + valueSteps(p.all[0], it)
			suspended = p.credit <= 0
			if suspended {
				span.Lo = string(it.Key) + "\x00"
			}
			return !suspended
		})
		if err != nil {
			return err
		}
		if !suspended || span.Empty() {
			p.rest = p.rest[1:]
		}
	}
	return nil
}

// visit activates the comparisons whose ranges begin with a key, and removes the active ones that the key contradicts.
// These have the lowest operands, the highest operands, or for NOT_EQUAL the key's own value.
func (p *pass) visit(it *keyspace.Item) {
	for len(p.waiting) > 0 && bytes.Compare(p.all[p.waiting[0]].GetKey(), it.Key) <= 0 {
		if c := p.all[p.waiting[0]]; reaches(c, it.Key) {
			p.held[c] = true
			p.active.Insert(p.waiting[0])
		}
		p.waiting = p.waiting[1:]
	}
	if p.all[0].GetResult() != etcdserverpb.Compare_NOT_EQUAL {
		p.removeFailing(it, p.active.Min)
		p.removeFailing(it, p.active.Max)
		return
	}
	equal := sort.Search(len(p.all), func(i int) bool { return order(it, p.all[i]) <= 0 })
	p.removeFailing(it, func() (next int, found bool) {
		p.active.Ascend(equal, func(i int) bool {
			next = i
			found = true
			return false
		})
		return next, found
	})
}

// removeFailing removes the active comparisons that next returns, until one holds for a key. A removed comparison stays
// true if its range has ended before the key.
func (p *pass) removeFailing(it *keyspace.Item, next func() (int, bool)) {
	for i, found := next(); found && !holdsFor(p.all[i], it); i, found = next() {
		p.held[p.all[i]] = !reaches(p.all[i], it.Key)
		p.active.Delete(i)
	}
}

// holds returns the result of a comparison after the walk has ended.
func (p *pass) holds(c *etcdserverpb.Compare) bool {
	held, found := p.held[c]
	return held || (!found && holdsFor(c, &keyspace.Item{}))
}

// reaches reports whether the range of a comparison contains a key that is not below its start.
func reaches(c *etcdserverpb.Compare, key []byte) bool {
	lo, hi, single := Bounds(c.GetKey(), c.GetRangeEnd())
	if single {
		return bytes.Equal(key, lo)
	}
	return hi == nil || bytes.Compare(key, hi) < 0
}
