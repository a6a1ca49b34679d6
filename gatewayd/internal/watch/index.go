package watch

import (
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// hull returns the least span that covers two spans.
func hull(a, b kv.Span) kv.Span {
	both := kv.Span{Lo: min(a.Lo, b.Lo)}
	if a.Hi != "" && b.Hi != "" {
		both.Hi = max(a.Hi, b.Hi)
	}
	return both
}

// index finds who watches a key. Those of one span share a bucket, so a key's
// lookup costs a map access and one search of the distinct ranges, however many
// watchers there are.
type index[E any] struct {
	keys   map[string]*bucket[E]
	ranges adt.IntervalTree // of *bucket[E]
}

// bucket holds the elements of one span, in no order.
type bucket[E any] struct {
	span  kv.Span
	items []E
}

func newIndex[E any]() *index[E] {
	return &index[E]{keys: make(map[string]*bucket[E]), ranges: adt.NewIntervalTree()}
}

// bucket finds the span's bucket or makes an empty one.
func (x *index[E]) bucket(s kv.Span) *bucket[E] {
	if s.Single() {
		b, ok := x.keys[s.Lo]
		if !ok {
			b = &bucket[E]{span: s}
			x.keys[s.Lo] = b
		}
		return b
	}
	bounds := adt.NewStringAffineInterval(s.Lo, s.Hi)
	found := x.ranges.Find(bounds)
	if found != nil {
		return found.Val.(*bucket[E])
	}
	b := &bucket[E]{span: s}
	x.ranges.Insert(bounds, b)
	return b
}

// drop forgets a bucket that has become empty.
func (x *index[E]) drop(b *bucket[E]) {
	if b.span.Single() {
		delete(x.keys, b.span.Lo)
		return
	}
	x.ranges.Delete(adt.NewStringAffineInterval(b.span.Lo, b.span.Hi))
}

// visit calls f for each bucket whose span holds the key. Buckets must not be
// made or dropped meanwhile.
func (x *index[E]) visit(key []byte, f func(*bucket[E])) {
	if b, ok := x.keys[string(key)]; ok {
		f(b)
	}
	if x.ranges.Len() > 0 {
		x.ranges.Visit(adt.NewStringAffinePoint(string(key)), func(found *adt.IntervalValue) bool {
			f(found.Val.(*bucket[E]))
			return true
		})
	}
}
