package fifo

import "testing"

func TestOrderSurvivesGrowthOfWrappedRing(t *testing.T) {
	var q Queue[int]
	for i := range 20 * firstCapacity {
		q.Push(2 * i)
		q.Push(2*i + 1)
		if got := q.Pop(); got != i || q.Len() != i+1 || *q.At(i) != 2*i+1 {
			t.Fatalf("round %d: popped %d, length %d, newest %d", i, got, q.Len(), *q.At(i))
		}
	}
}
