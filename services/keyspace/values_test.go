package keyspace

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestValueCacheReturnsTheLastValueOrNone(t *testing.T) {
	const keys, steps = 40, 20_000
	k := New(Config{ValueCacheBytes: 10_007})
	r := rand.New(rand.NewPCG(1, 2))
	var want [keys][]byte
	var earlier, earlierWant []byte
	omitted := 0
	for step := range int64(steps) {
		n := r.IntN(keys)
		want[n] = bytes.Repeat([]byte{byte(step)}, r.IntN(cachedValueBytesMax+100))
		w := k.Begin()
		w.Put(Item{Key: []byte{byte(n)}, Value: want[n], Mod: step + 1, Version: 1})
		w.Commit(step + 1)
		if it, _, _ := k.Get([]byte{byte(n)}); it.ValueOmitted != (len(want[n]) > cachedValueBytesMax) {
			t.Fatalf("step %d: a new value of %d bytes has ValueOmitted = %t", step, len(want[n]), it.ValueOmitted)
		}
		if !bytes.Equal(earlier, earlierWant) {
			t.Fatalf("step %d: a put changed the result of an earlier get", step)
		}
		n = r.IntN(keys)
		if it, _, _ := k.Get([]byte{byte(n)}); it.ValueOmitted {
			omitted++
		} else if earlier, earlierWant = it.Value, want[n]; !bytes.Equal(it.Value, want[n]) {
			t.Fatalf("step %d: key %d has a wrong value", step, n)
		}
	}
	if omitted < steps/4 || omitted > steps*3/4 {
		t.Errorf("%d of %d gets had no value, want about half", omitted, steps)
	}
}

func TestExpectGivesUpOnlyIfTheKeysCannotFit(t *testing.T) {
	for keys, want := range map[int64]bool{100: false, 101: true} {
		k := New(Config{BudgetBytes: 100 * entryBytes})
		if k.Expect(keys); k.Partial() != want {
			t.Errorf("%d keys: Partial = %t", keys, !want)
		}
	}
}
