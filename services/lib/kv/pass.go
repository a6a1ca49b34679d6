package kv

import (
	"bytes"
	"slices"
	"sort"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// pass evaluates comparisons of one target and one operator in a single walk over the union of their ranges.
// Its memory grows with the comparisons, but not with the keys.
type pass struct {
	// all are the comparisons in the order of their operands. waiting and active have indexes of all.
	all []*etcdserverpb.Compare
	// waiting are the comparisons whose ranges the walk has not reached, in key order.
	waiting []int
	// active are the comparisons that have held for every key so far. Their ranges may have ended.
	active btree.Set[int]
	// held has the result so far of each comparison whose range has a key.
	held map[*etcdserverpb.Compare]bool
}

// newPass returns a pass that adds its results to held.
func newPass(all []*etcdserverpb.Compare, held map[*etcdserverpb.Compare]bool) *pass {
	slices.SortFunc(all, func(a, b *etcdserverpb.Compare) int {
		return order(&keyspace.Item{
			Value: a.GetValue(), Create: a.GetCreateRevision(), Mod: a.GetModRevision(), Version: a.GetVersion(), Lease: a.GetLease(),
		}, b)
	})
	p := &pass{all: all, held: held}
	for i := range all {
		p.waiting = append(p.waiting, i)
	}
	slices.SortFunc(p.waiting, func(a, b int) int { return bytes.Compare(all[a].GetKey(), all[b].GetKey()) })
	return p
}

// run walks the union of the ranges. Whenever no comparison is active, it skips to the next waiting one.
func (p *pass) run(src Source) error {
	var spans []Span
	for _, c := range p.all {
		spans = append(spans, SpanOf(c.GetKey(), c.GetRangeEnd()))
	}
	for _, span := range Union(spans) {
		p.active.Clear()
		var hi []byte
		if span.Hi != "" {
			hi = []byte(span.Hi)
		}
		for lo := []byte(span.Lo); lo != nil; {
			var next []byte
			err := src.Ascend(lo, hi, 0, func(it *keyspace.Item) bool {
				p.visit(it)
				if p.active.Len() == 0 && len(p.waiting) > 0 && span.Contains(p.all[p.waiting[0]].GetKey()) {
					next = p.all[p.waiting[0]].GetKey()
				}
				return p.active.Len() > 0
			})
			if err != nil {
				return err
			}
			lo = next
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

// reaches reports whether the range of a comparison contains a key that is not below its start.
func reaches(c *etcdserverpb.Compare, key []byte) bool {
	lo, hi, single := Bounds(c.GetKey(), c.GetRangeEnd())
	if single {
		return bytes.Equal(key, lo)
	}
	return hi == nil || bytes.Compare(key, hi) < 0
}
