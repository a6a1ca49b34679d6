package keyspace

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/quartet-kv/quartet/services/internal/fifo"
)

// sortedMin is the number of creates and deletes from which the changes of a revision are sorted. A count then
// searches these changes instead of reading each one.
const sortedMin = 256

// existence is a key that was created (delta 1) or deleted (-1) at a revision. It is a holder of the key's entry.
type existence struct {
	revision int64
	delta    int32
	entry    id
}

// recent remembers the last creates and deletes, oldest first, so that a
// reader at a past revision can be told what is missing and what is new.
type recent struct {
	entries *table
	ring    fifo.Queue[existence]
	max     int
	// bytes is the length of all keys.
	bytes, bytesMax int64
	// committed is the last complete revision. The changes of a later one are not sorted yet.
	committed int64
}

// full reports whether the oldest change must be forgotten before the change of a key is added.
func (r *recent) full(key string) bool {
	return r.ring.Len() == r.max || r.ring.Len() > 0 && r.bytes+int64(len(key)) > r.bytesMax
}

// push adds a change of an entry. The ring must not be full.
func (r *recent) push(e *entry, delta int, revision int64) {
	e.holders++
	r.ring.Push(existence{revision: revision, delta: int32(delta), entry: e.id})
	r.bytes += int64(len(r.entries.key(e)))
}

// pop removes and returns the oldest change. The caller must release its entry.
func (r *recent) pop() existence {
	x := r.ring.Pop()
	r.bytes -= int64(len(r.entries.key(r.entries.at(x.entry))))
	return x
}

func (r *recent) key(x *existence) string { return r.entries.key(r.entries.at(x.entry)) }

// large reports whether a revision is complete and has at least sortedMin changes, which end at position end.
func (r *recent) large(end int, revision int64) bool {
	return end >= sortedMin && r.ring.At(end-sortedMin).revision == revision && revision <= r.committed
}

// search returns the position of the first change in [from, to) for which reached is true, or else to.
func (r *recent) search(from, to int, reached func(*existence) bool) int {
	return from + sort.Search(to-from, func(i int) bool { return reached(r.ring.At(from + i)) })
}

// commit completes the newest revision, and sorts its changes if it is large. The deletes then come before the
// creates, and both are in key order.
func (r *recent) commit(revision int64) {
	end := r.ring.Len()
	repeated := revision == r.committed
	r.committed = revision
	if repeated || !r.large(end, revision) {
		return
	}
	from := r.search(0, end, func(x *existence) bool { return x.revision == revision })
	changes := make([]existence, end-from)
	for i := range changes {
		changes[i] = *r.ring.At(from + i)
	}
	slices.SortFunc(changes, func(a, b existence) int {
		return cmp.Or(cmp.Compare(a.delta, b.delta), strings.Compare(r.key(&a), r.key(&b)))
	})
	for i, x := range changes {
		*r.ring.At(from + i) = x
	}
}

// since returns the number of creates minus the number of deletes in [lo, hi) after revision at.
func (r *recent) since(at int64, lo string, hi bound) (sum int) {
	within := func(from, to int) int {
		from = r.search(from, to, func(x *existence) bool { return r.key(x) >= lo })
		return r.search(from, to, func(x *existence) bool { return hi.above(r.key(x)) }) - from
	}
	for end := r.ring.Len(); end > 0 && r.ring.At(end-1).revision > at; {
		last := r.ring.At(end - 1)
		if r.large(end, last.revision) {
			deletes := r.search(0, end, func(x *existence) bool { return x.revision == last.revision })
			creates := r.search(deletes, end, func(x *existence) bool { return x.delta > 0 })
			sum += within(creates, end) - within(deletes, creates)
			end = deletes
			continue
		}
		key := r.key(last)
		if key >= lo && !hi.above(key) {
			sum += int(last.delta)
		}
		end--
	}
	return sum
}

// after calls each with the changes after a revision, beginning with those of the newest revision.
func (r *recent) after(at int64, each func(key string, delta int)) {
	for i := r.ring.Len() - 1; i >= 0; i-- {
		x := r.ring.At(i)
		if x.revision <= at {
			return
		}
		each(r.key(x), int(x.delta))
	}
}
