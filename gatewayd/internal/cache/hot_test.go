package cache

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// The data is ten times the cache. Clients get and list prefixes that take half of the cache, while all prefixes change.
func TestHotKeysOfLargeDataAreCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reads = 400
		m, c := crowded()
		random := rand.New(rand.NewPCG(1, 1))
		missed := 0
		for range 2 { // the first pass warms the cache
			missed = 0
			for i := range reads {
				prefix := fmt.Sprintf("p%02d/", 20*random.IntN(5))
				r := get(fmt.Sprintf("%s%04d", prefix, random.IntN(100)))
				if i%10 == 0 {
					r = list(prefix)
					m.apply(t, c, fmt.Sprintf("p%02d/%04d", 5*random.IntN(20), random.IntN(100)), false)
				}
				r.Serializable = random.IntN(2) == 0
				if !m.hits(t, c, r) {
					missed++
				}
				runLoads(t.Context(), c)
				time.Sleep(protectedTime / 100)
			}
		}
		if missed > reads/20 {
			t.Errorf("%d of %d reads have missed", missed, reads)
		}
	})
}
