package keyspace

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
	ring  []existence
	first int
	n     int
	max   int
	// bytes is the length of all keys.
	bytes, bytesMax int64
}

// full reports whether the oldest change must be forgotten before the change of a key is added.
func (r *recent) full(key string) bool {
	return r.n == r.max || r.n > 0 && r.bytes+int64(len(key)) > r.bytesMax
}

// push adds a change. The ring must not be full.
func (r *recent) push(x existence) {
	if r.n == len(r.ring) {
		r.grow()
	}
	r.ring[(r.first+r.n)%len(r.ring)] = x
	r.n++
	r.bytes += int64(len(x.key))
}

// pop removes and returns the oldest change.
func (r *recent) pop() existence {
	x := r.ring[r.first]
	r.ring[r.first] = existence{}
	r.first = (r.first + 1) % len(r.ring)
	r.n--
	r.bytes -= int64(len(x.key))
	return x
}

func (r *recent) grow() {
	ring := make([]existence, min(r.max, max(64, 2*len(r.ring))))
	for i := range r.n {
		ring[i] = r.ring[(r.first+i)%len(r.ring)]
	}
	r.ring, r.first = ring, 0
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
	for i := r.n - 1; i >= 0; i-- {
		x := &r.ring[(r.first+i)%len(r.ring)]
		if x.revision <= at {
			return
		}
		each(x)
	}
}

// queue is a first-in, first-out list of entries.
type queue struct {
	ring  []id
	first int
	n     int
}

func (q *queue) push(e id) {
	if q.n == len(q.ring) {
		ring := make([]id, max(64, 2*q.n))
		for i := range q.n {
			ring[i] = q.ring[(q.first+i)%q.n]
		}
		q.ring, q.first = ring, 0
	}
	q.ring[(q.first+q.n)%len(q.ring)] = e
	q.n++
}

func (q *queue) pop() id {
	e := q.ring[q.first]
	q.first = (q.first + 1) % len(q.ring)
	q.n--
	return e
}
