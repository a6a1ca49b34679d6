package keyspace

import "github.com/quartet-kv/quartet/services/internal/fifo"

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

// since returns how many more keys there are in [lo, hi) than at revision at.
func (r *recent) since(at int64, lo string, hi bound) int {
	sum := 0
	r.after(at, func(key string, delta int) {
		if key >= lo && !hi.above(key) {
			sum += delta
		}
	})
	return sum
}

// after calls each with the changes after a revision, newest first.
func (r *recent) after(at int64, each func(key string, delta int)) {
	for i := r.ring.Len() - 1; i >= 0; i-- {
		x := r.ring.At(i)
		if x.revision <= at {
			return
		}
		each(r.entries.key(r.entries.at(x.entry)), int(x.delta))
	}
}
