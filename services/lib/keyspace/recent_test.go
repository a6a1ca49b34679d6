package keyspace

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// The revisions have sizes on both sides of sortedMin, and the oldest one is partly forgotten. A warm-up also counts
// while the writer pauses, when the newest revision is not sorted yet.
func TestChangesSinceARevisionAreCountedInSortedRevisions(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	key := func(i int) string { return fmt.Sprintf("%04d", i) }
	k := New(Config{RecentMax: 6 * sortedMin})
	k.Begin().Commit(1)
	k.Filled(1)
	check := func(revision int64) {
		for range 50 {
			at := revision - r.Int64N(8)
			lo := key(r.IntN(1000))
			hi := bound{key(r.IntN(1000)), r.IntN(4) > 0}
			want := 0
			k.mu.recent.after(at, func(key string, delta int) {
				if key >= lo && !hi.above(key) {
					want += delta
				}
			})
			got := k.mu.recent.since(at, lo, hi)
			if got != want {
				t.Fatalf("[%s, %v) has %d more keys at revision %d than at %d, want %d", lo, hi, got, revision, at, want)
			}
		}
	}
	sizes := []int{1, 20, sortedMin - 1, sortedMin, sortedMin + 1, 3 * sortedMin}
	for revision := int64(2); revision < 60; revision++ {
		w := k.Begin()
		for _, i := range r.Perm(1000)[:sizes[r.IntN(len(sizes))]] {
			it, _ := w.Get([]byte(key(i)))
			if it.Exists() {
				w.Delete(it.Key, revision)
			} else {
				w.Put(Item{Key: []byte(key(i)), Create: revision, Mod: revision, Version: 1})
			}
		}
		w.Pause(revision)
		check(revision)
		k.Begin().Commit(revision)
		check(revision)
	}
}
