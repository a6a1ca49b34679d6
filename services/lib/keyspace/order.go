package keyspace

import (
	"iter"
	"slices"
	"strings"
)

// blockMax is how many entries a block holds before it is split. Inserting
// moves half of that on average; a look-up compares as often whatever it is.
const blockMax = 512

// order is a sorted list of entries that knows how many living ones lie before any key. It
// is cut into blocks, with the first key of each beside one another, since what
// costs at a million keys is fetching keys from memory, and with a Fenwick tree
// of the blocks' counts. A key that went keeps its place while it is remembered.
//
//	find:   search firsts, then in one block           2 × log₂
//	rank:   sum of the counts before the block + the living before it there
//	insert: in the block, split when full              firsts and sums move, rarely
//	flip:   search firsts, change one bit              no other entry is fetched
type order struct {
	entries *table
	firsts  []string
	blocks  []block
	sums    tally // of blocks[i].living
}

type block struct {
	slots  []slot // never empty
	living int
}

// slot is an entry's number, and in the lowest bit whether its key exists.
type slot uint32

func slotOf(e *entry) slot {
	if e.exists() {
		return slot(e.id)<<1 | 1
	}
	return slot(e.id) << 1
}

func (s slot) id() id      { return id(s >> 1) }
func (s slot) living() int { return int(s & 1) }

func living(slots []slot) (n int) {
	for _, s := range slots {
		n += s.living()
	}
	return n
}

func (o *order) key(s slot) string { return o.entries.key(o.entries.at(s.id())) }

// first returns a copy of the first key of a block's slots.
func (o *order) first(slots []slot) string { return strings.Clone(o.key(slots[0])) }

// find returns the block that key belongs in, and how many of its slots are below key. There
// must be a block.
func (o *order) find(key string) (b, i int) {
	b = max(0, blockOf(o.firsts, key))
	i, _ = slices.BinarySearchFunc(o.blocks[b].slots, key, func(s slot, key string) int { return strings.Compare(o.key(s), key) })
	return b, i
}

// locate is find for a slot that is there: a search by key would fetch nine other entries.
func (o *order) locate(s slot) (b, i int) {
	b = blockOf(o.firsts, o.key(s))
	if i = slices.Index(o.blocks[b].slots, s); i < 0 {
		panic("keyspace: an entry is not in order")
	}
	return b, i
}

// blockOf is the last block whose first key is at or below key, or -1.
func blockOf(firsts []string, key string) int {
	i, found := slices.BinarySearch(firsts, key)
	if found {
		return i
	}
	return i - 1
}

// ascend returns the entries of [lo, hi) in order. It includes those of deleted keys if gone is true.
func (o *order) ascend(lo string, hi bound, gone bool) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		if len(o.blocks) == 0 {
			return
		}
		for b, i := o.find(lo); b < len(o.blocks) && !hi.above(o.firsts[b]); b, i = b+1, 0 {
			if !gone && o.blocks[b].living == 0 {
				continue
			}
			for _, s := range o.blocks[b].slots[i:] {
				if !gone && s.living() == 0 {
					continue
				}
				if e := o.entries.at(s.id()); hi.above(o.entries.key(e)) || !yield(e) {
					return
				}
			}
		}
	}
}

// rank is how many living entries are below key.
func (o *order) rank(key string) int {
	if len(o.blocks) == 0 {
		return 0
	}
	b, i := o.find(key)
	return o.sums.before(b) + living(o.blocks[b].slots[:i])
}

// count is how many living entries are in [lo, hi); an unbounded hi is no bound.
func (o *order) count(lo string, hi bound) int {
	upper := o.sums.before(len(o.blocks))
	if hi.set {
		upper = o.rank(hi.key)
	}
	return max(0, upper-o.rank(lo))
}

// insert adds an entry. No other entry may have its key.
func (o *order) insert(e *entry) {
	s := slotOf(e)
	if len(o.blocks) == 0 {
		o.addBlock(0, s)
		return
	}
	b, i := o.find(o.entries.key(e))
	if len(o.blocks[b].slots) == blockMax {
		if i == blockMax && b == len(o.blocks)-1 {
			// Ascending inserts, as of a fill, leave full blocks behind.
			o.addBlock(b+1, s)
			return
		}
		o.split(b)
		if i > blockMax/2 {
			b, i = b+1, i-blockMax/2
		}
	}
	o.blocks[b].slots = slices.Insert(o.blocks[b].slots, i, s)
	if i == 0 {
		o.firsts[b] = o.first(o.blocks[b].slots)
	}
	o.add(b, s.living())
}

// flip notes that the key of an entry has just gone, or come again.
func (o *order) flip(e *entry) {
	now := slotOf(e)
	was := now ^ 1
	b, i := o.locate(was)
	o.blocks[b].slots[i] = now
	o.add(b, now.living()-was.living())
}

// remove removes the entry of a deleted key, and joins its block to the next one if both are small.
func (o *order) remove(e *entry) {
	b, i := o.locate(slotOf(e))
	slots := slices.Delete(o.blocks[b].slots, i, i+1)
	if len(slots) == 0 {
		o.removeBlock(b)
		return
	}
	o.blocks[b].slots = slots
	if i == 0 {
		o.firsts[b] = o.first(slots)
	}
	if len(slots) < blockMax/4 && b+1 < len(o.blocks) && len(slots)+len(o.blocks[b+1].slots) <= blockMax/2 {
		o.blocks[b] = block{append(slots, o.blocks[b+1].slots...), o.blocks[b].living + o.blocks[b+1].living}
		o.removeBlock(b + 1)
	}
}

func (o *order) add(b, delta int) {
	o.blocks[b].living += delta
	o.sums.add(b, delta)
}

func (o *order) split(b int) {
	lower, upper := o.blocks[b].slots[:blockMax/2], o.blocks[b].slots[blockMax/2:]
	o.blocks[b] = block{lower, living(lower)}
	o.addBlock(b+1, upper...)
}

func (o *order) addBlock(b int, slots ...slot) {
	o.blocks = slices.Insert(o.blocks, b, block{append(make([]slot, 0, blockMax), slots...), living(slots)})
	o.firsts = slices.Insert(o.firsts, b, o.first(slots))
	o.sum()
}

func (o *order) removeBlock(b int) {
	o.blocks = slices.Delete(o.blocks, b, b+1)
	o.firsts = slices.Delete(o.firsts, b, b+1)
	o.sum()
}

func (o *order) sum() {
	o.sums.reset(len(o.blocks), func(i int) int { return o.blocks[i].living })
}
