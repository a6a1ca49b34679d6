package apply

import (
	"slices"

	"github.com/tidwall/btree"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// tally remembers the number of keys between fixed borders, so that a count adds up many parts in logarithmic time.
// Part i is the span from borders[i] to borders[i+1]. The borders affect only the cost. The zero value has no parts.
type tally struct {
	borders []string
	// sums is a Fenwick tree of the parts' counts. Its first element is unused.
	sums []int64
	// stale has the parts that must be counted before their next use.
	stale btree.Set[int]
}

// reset sets the borders, and makes all parts stale. It reuses the slice.
func (t *tally) reset(borders []string) {
	slices.Sort(borders)
	t.borders = slices.Compact(borders)
	t.sums = make([]int64, len(t.borders))
	for i := range t.borders {
		t.stale.Load(i)
	}
}

// invalidate makes the parts stale that overlap a span.
func (t *tally) invalidate(span kv.Span) {
	for i := max(0, t.partOf(span.Lo)); i < len(t.borders) && span.EndsAfter(t.borders[i]); i++ {
		t.stale.Insert(i)
	}
}

// partOf returns the index of the last border that is not above a key, or -1.
func (t *tally) partOf(key string) int {
	i, found := slices.BinarySearch(t.borders, key)
	if found {
		return i
	}
	return i - 1
}

// count returns the number of keys in a span. It adds up the parts within the span, after direct has counted the stale
// ones. direct also counts the keys before the first and after the last of these parts.
func (t *tally) count(span kv.Span, direct func(kv.Span) (int64, error)) (int64, error) {
	from, _ := slices.BinarySearch(t.borders, span.Lo)
	to := len(t.borders) - 1
	if span.Hi != "" {
		to = t.partOf(span.Hi)
	}
	if from >= to {
		return direct(span)
	}
	stale := t.stale.Iter()
	for stale.Seek(from) && stale.Key() < to {
		i := stale.Key()
		n, err := direct(kv.Span{Lo: t.borders[i], Hi: t.borders[i+1]})
		if err != nil {
			return 0, err
		}
		t.add(i, n-(t.before(i+1)-t.before(i)))
		t.stale.Delete(i)
	}
	head, err := direct(kv.Span{Lo: span.Lo, Hi: t.borders[from]})
	if err != nil {
		return 0, err
	}
	tail, err := direct(kv.Span{Lo: t.borders[to], Hi: span.Hi})
	return head + t.before(to) - t.before(from) + tail, err
}

// add adds n to the count of a part. It ignores a part outside the borders.
func (t *tally) add(part int, n int64) {
	for i := part + 1; i > 0 && i < len(t.sums); i += i & -i {
		t.sums[i] += n
	}
}

// before returns the sum of the counts of the first n parts.
func (t *tally) before(n int) (sum int64) {
	for ; n > 0; n -= n & -n {
		sum += t.sums[n]
	}
	return sum
}
