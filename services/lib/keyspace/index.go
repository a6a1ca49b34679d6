package keyspace

import "slices"

// index counts the living keys of a partial keyspace by blocks, without holding
// them: a first key and a number for some hundred keys, 2 to 3 MB at
// 10,000,000. The first block begins at the lowest key of all, and the last one
// ends where the keyspace was filled to. Only creates and deletes touch it.
type index struct {
	firsts []string
	counts []int
	sums   tally
	block  int // how many keys a block has when it is made
	// full are the blocks that grew to twice that, by their first keys.
	full map[string]struct{}
}

// newIndex counts what an order holds: all, or what is below the cursor of a fill.
func newIndex(block int, o *order, filled bool, cursor string) *index {
	x := &index{block: block, firsts: []string{""}, counts: []int{0}, full: make(map[string]struct{})}
	left := o.count("", bound{cursor, !filled})
	for i, b := range o.blocks {
		n := min(b.living, left)
		left -= n
		switch {
		case n == 0:
		case i == 0:
			x.counts[0] = n
		default:
			x.firsts, x.counts = append(x.firsts, o.firsts[i]), append(x.counts, n)
		}
	}
	x.sum()
	return x
}

func (x *index) sum() { x.sums.reset(len(x.counts), func(i int) int { return x.counts[i] }) }

func (x *index) overfull(b int) bool { return x.counts[b] > 2*x.block }

// add notes that a key came (1) or went (-1).
func (x *index) add(key string, delta int) {
	b := blockOf(x.firsts, key)
	x.counts[b] += delta
	x.sums.add(b, delta)
	switch {
	case x.overfull(b):
		x.full[x.firsts[b]] = struct{}{}
	case delta < 0 && b > 0 && x.counts[b]+x.counts[b-1] <= x.block/2:
		x.merge(b)
	}
}

// merge joins block b to the one before.
func (x *index) merge(b int) {
	delete(x.full, x.firsts[b])
	x.counts[b-1] += x.counts[b]
	x.firsts = slices.Delete(x.firsts, b, b+1)
	x.counts = slices.Delete(x.counts, b, b+1)
	x.sum()
}

// grow appends n keys at or above from, which is where the index ended.
func (x *index) grow(from string, n int) {
	last := len(x.counts) - 1
	if x.counts[last] == 0 || x.counts[last]+n <= x.block {
		x.counts[last] += n
		x.sums.add(last, n)
		return
	}
	x.firsts = append(x.firsts, from)
	x.counts = append(x.counts, n)
	x.sums.push(n)
}

// whole returns how many keys are in the blocks that lie wholly in [lo, hi), and
// the range of those blocks; an empty one at lo if there are none.
func (x *index) whole(lo string, hi bound) (n int, from string, to bound) {
	first, _ := slices.BinarySearch(x.firsts, lo)
	end := len(x.firsts)
	if hi.set {
		end = blockOf(x.firsts, hi.key)
	}
	if first >= end {
		return 0, lo, bound{lo, true}
	}
	if to = hi; hi.set {
		to.key = x.firsts[end]
	}
	return x.sums.before(end) - x.sums.before(first), x.firsts[first], to
}

// split cuts block b after every so many of its first keys; since tells how many
// more there are in a range than when the keys were read.
func (x *index) split(b int, keys [][]byte, since func(lo string, hi bound) int) {
	for i := x.block; i < len(keys); i += x.block {
		at := string(keys[i])
		n := x.block + since(x.firsts[b], bound{at, true})
		x.firsts = slices.Insert(x.firsts, b+1, at)
		x.counts = slices.Insert(x.counts, b+1, x.counts[b]-n)
		x.counts[b] = n
		b++
	}
	x.sum()
	if x.overfull(b) {
		x.full[x.firsts[b]] = struct{}{}
	}
}
