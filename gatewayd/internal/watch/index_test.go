package watch

import (
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// A bucket that the index misses would lose events without an error, so the test compares it with a scan of all spans.
func TestIndexFindsEverySpanOfAKey(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	randomKey := func() string { return string([]byte{byte(1 + r.IntN(12)), byte(r.IntN(3))})[:1+r.IntN(2)] }
	for _, spansMax := range []int{3, 10, 40, 200} {
		x := newIndex[int]()
		var spans []kv.Span
		for range 10_000 {
			if len(spans) >= spansMax {
				i := r.IntN(len(spans))
				x.drop(x.bucket(spans[i]))
				spans[i] = spans[len(spans)-1]
				spans = spans[:len(spans)-1]
			}
			s := kv.Span{Lo: randomKey(), Hi: randomKey()}
			if r.IntN(20) == 0 {
				s.Hi = ""
			}
			if !s.Empty() && len(x.bucket(s).items) == 0 {
				x.bucket(s).items = []int{1}
				spans = append(spans, s)
			}
			key := []byte(randomKey())
			want := map[kv.Span]int{}
			for _, s := range spans {
				if s.Contains(key) {
					want[s] = 1
				}
			}
			got := map[kv.Span]int{}
			x.visit(key, func(b *bucket[int]) { got[b.span]++ })
			if !maps.Equal(got, want) {
				t.Fatalf("the key %q is in %v, want %v", key, got, want)
			}
		}
	}
}
