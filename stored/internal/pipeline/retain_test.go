package pipeline

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/rowstore/rowstoretest"
)

func TestPurgeWaitsForEventsThatMayLeaveTheRing(t *testing.T) {
	for _, c := range []struct {
		batches []int // in percent of the ring
		waits   bool
	}{
		{[]int{49}, false},
		{[]int{51}, true},
		{[]int{101}, true},
		{[]int{24, 25}, false},
		{[]int{24, 25, 2}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := applying(t, rowstoretest.Memory(t), 1<<30)
			index := uint64(1)
			deliver(t, p, index, "", "")
			purgeWaitsAfter := func(batches ...int) bool {
				for _, percent := range batches {
					index++
					deliver(t, p, index, fmt.Sprint(index), strings.Repeat("v", p.Ring.BytesMax()*percent/100))
				}
				began := time.Now()
				err := p.State.Retention.Wait(t.Context(), p.State.View().Revision)
				if err != nil {
					t.Fatal(err)
				}
				return time.Since(began) > 0
			}
			waited := purgeWaitsAfter(c.batches...)
			if waited != c.waits {
				t.Errorf("batches of %v%%: the purge waited: %t, want %t", c.batches, waited, c.waits)
			}
			waited = purgeWaitsAfter(0)
			if waited {
				t.Errorf("batches of %v%%: the next purge waited for a small batch", c.batches)
			}
		})
	}
}
