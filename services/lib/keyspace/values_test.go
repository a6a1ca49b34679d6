package keyspace

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestValueCacheReturnsTheLastValueOrNone(t *testing.T) {
	const keys, steps = 40, 20_000
	k := New(Config{ValueCacheBytes: 10_007})
	r := rand.New(rand.NewPCG(1, 2))
	var want [keys][]byte
	var offered [keys]Item
	var earlier, earlierWant []byte
	omitted := 0
	for step := range int64(steps) {
		n := r.IntN(keys)
		want[n] = bytes.Repeat([]byte{byte(step)}, r.IntN(cachedValueBytesMax+100))
		w := k.Begin()
		w.Put(Item{Key: []byte{byte(n)}, Value: want[n], Mod: step + 1, Version: 1})
		w.Commit(step + 1)
		k.Offer(&offered[n]) // its reader has lost the race with the put
		offered[n] = Item{Key: []byte{byte(n)}, Value: want[n], Mod: step + 1, Version: 1}
		k.Offer(&offered[n])
		k.Offer(&offered[n])
		if it, _, _ := k.Get([]byte{byte(n)}); it.ValueOmitted != (len(want[n]) > cachedValueBytesMax) {
			t.Fatalf("step %d: a value of %d bytes that was read twice has ValueOmitted = %t", step, len(want[n]), it.ValueOmitted)
		}
		if !bytes.Equal(earlier, earlierWant) {
			t.Fatalf("step %d: a put changed the result of an earlier get", step)
		}
		n = r.IntN(keys)
		if it, _, _ := k.Get([]byte{byte(n)}); it.ValueOmitted {
			omitted++
			if int(it.OmittedBytes) != len(want[n]) {
				t.Fatalf("step %d: %d bytes are omitted, want %d", step, it.OmittedBytes, len(want[n]))
			}
			k.Offer(&offered[n])
		} else if earlier, earlierWant = it.Value, want[n]; !bytes.Equal(it.Value, want[n]) {
			t.Fatalf("step %d: key %d has a wrong value", step, n)
		}
	}
	if omitted < steps/4 || omitted > steps*3/4 {
		t.Errorf("%d of %d gets had no value, want about half", omitted, steps)
	}
}

// batch is a number of keys with one prefix and values of 256 bytes.
type batch []Item

func putBatch(k *Keyspace, prefix string, keys int) batch {
	revision := k.Revision() + 1
	b := make(batch, keys)
	w := k.Begin()
	for i := range b {
		b[i] = Item{Key: fmt.Appendf(nil, "%s%05d", prefix, i), Value: make([]byte, 256), Create: revision, Mod: revision, Version: 1}
		w.Put(b[i])
	}
	w.Commit(revision)
	return b
}

func (b batch) delete(k *Keyspace) {
	revision := k.Revision() + 1
	w := k.Begin()
	for i := range b {
		w.Delete(b[i].Key, revision)
	}
	w.Commit(revision)
}

// read gets all keys as a store does, and returns the number of values that were not cached.
func (b batch) read(k *Keyspace) (misses int) {
	for i := range b {
		it, _, _ := k.Get(b[i].Key)
		if it.ValueOmitted {
			misses++
			k.Offer(&b[i])
		}
	}
	return misses
}

func TestValueCacheKeepsWhatIsRead(t *testing.T) {
	const size = 256 << 10 // for about 1,000 values
	k := New(Config{ValueCacheBytes: size})
	hot := putBatch(k, "hot", 100)
	later := putBatch(k, "later", 500)
	cold := putBatch(k, "cold", 3000)
	used := k.Bytes() - k.mu.bytes
	if used > size/writtenShare {
		t.Errorf("values that nobody has read take %d bytes", used)
	}
	hot.read(k)
	for name, disturb := range map[string]func(){
		"a scan":         func() { cold.read(k) },
		"another scan":   func() { cold.read(k) },
		"other writes":   func() { putBatch(k, "churn", 3000) },
		"its own writes": func() { hot = putBatch(k, "hot", len(hot)) },
	} {
		disturb()
		misses := hot.read(k)
		if misses > 0 {
			t.Errorf("a hot range has %d misses after %s", misses, name)
		}
	}
	later.read(k)
	later.read(k)
	misses := later.read(k)
	if misses > 0 {
		t.Errorf("the third read of a range has %d misses in a full cache", misses)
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
