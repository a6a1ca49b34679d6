package keyspace

import "github.com/quartet-kv/quartet/services/internal/fifo"

// existence is a key that came (delta 1) or went (-1) at a revision.
type existence struct {
	key      string
	revision int64
	delta    int32
	entry    id // which may be another key's by now
}

// recent remembers the last creates and deletes, oldest first, so that a
// reader at a past revision can be told what is missing and what is new.
type recent struct {
	ring fifo.Queue[existence]
	max  int
	// bytes is the length of all keys.
	bytes, bytesMax int64
}

// full reports whether the oldest change must be forgotten before the change of a key is added.
func (r *recent) full(key string) bool {
	return r.ring.Len() == r.max || r.ring.Len() > 0 && r.bytes+int64(len(key)) > r.bytesMax
}

// push adds a change. The ring must not be full.
func (r *recent) push(x existence) {
	r.ring.Push(x)
	r.bytes += int64(len(x.key))
}

// pop removes and returns the oldest change.
func (r *recent) pop() existence {
	x := r.ring.Pop()
	r.bytes -= int64(len(x.key))
	return x
}

// since sums up how many keys more there are in [lo, hi) than at revision at.
func (r *recent) since(at int64, lo string, hi bound) int {
	sum := 0
	r.after(at, func(x *existence) {
		if x.key >= lo && !hi.above(x.key) {
			sum += int(x.delta)
		}
	})
	return sum
}

// after calls each with what came and went after a revision, the last first.
func (r *recent) after(at int64, each func(*existence)) {
	for i := r.ring.Len() - 1; i >= 0; i-- {
		x := r.ring.At(i)
		if x.revision <= at {
			return
		}
		each(x)
	}
}
