package apply

import (
	"math/rand/v2"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

func TestTallyCountsCorrectlyWithAnyBorders(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	const keys = 400
	key := func(i int) string { return string(rune(i)) }
	for range 50 {
		var weights [keys]int64
		direct := func(span kv.Span) (sum int64, _ error) {
			for i, weight := range weights {
				if span.Contains([]byte(key(i))) {
					sum += weight
				}
			}
			return sum, nil
		}
		borders := make([]string, r.IntN(keys))
		for i := range borders {
			borders[i] = key(r.IntN(keys))
		}
		var counts tally
		counts.reset(borders)
		for range 50 {
			from := r.IntN(keys - 3)
			for i := range 3 {
				weights[from+i] = r.Int64N(9)
			}
			counts.invalidate(kv.Span{Lo: key(from), Hi: key(from + 3)})
			span := kv.Span{Lo: key(r.IntN(keys)), Hi: []string{"", key(r.IntN(keys))}[r.IntN(2)]}
			got, err := counts.count(span, direct)
			want, _ := direct(span)
			if err != nil || got != want {
				t.Fatalf("%q: got %d, %v, want %d", span, got, err, want)
			}
		}
	}
}
