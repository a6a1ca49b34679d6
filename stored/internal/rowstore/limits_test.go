package rowstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// put appends one row at the next stamp, outside the model.
func (f *fixture) put(key []byte, valueBytes int) {
	f.t.Helper()
	f.stamp++
	must(f.t, f.store.Append(engine.Row{Key: key, Value: f.noise(valueBytes), Stamp: f.stamp}))
}

// countingReads returns a configuration that counts the reads of segments.
func countingReads(reads *atomic.Int64) Config {
	c := onMemory()
	c.FS = errorfs.Wrap(c.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt {
			reads.Add(1)
		}
		return nil
	}))
	return c
}

func TestCheckpointIsDueLaterForALargerIndexAndNotForDeletes(t *testing.T) {
	const keyBytes = 12
	c := onMemory()
	c.BufferBytes, c.BlockRows, c.SegmentBytes = 4*dueBytesMin, 0, 0
	f := newFixture(t, 1, c)
	putsUntilDue := func() (n int) {
		for ; !f.store.Due(); n++ {
			f.put(fmt.Appendf(nil, "p%0*d", keyBytes-1, f.stamp), 1)
		}
		return n
	}
	const least = dueBytesMin/(keyBytes+entryOverheadBytes) + 1
	for i := range least {
		f.put(fmt.Appendf(nil, "d%d", i), 0)
	}
	if n := putsUntilDue(); n != least || f.store.Full() {
		t.Errorf("a checkpoint is due after %d puts, want %d; Full = %t", n, least, f.store.Full())
	}
	f.checkpoint()
	f.store.publish(func(v *view) { v.rows = 2 * dueBytesMin / dueBytesPerRow })
	if n := putsUntilDue(); n != 2*least {
		t.Errorf("a checkpoint of a large index is due after %d puts, want %d", n, 2*least)
	}
}

// An export can wait for its receiver while a compaction removes versions that it has already listed.
func TestStalledIteratorSkipsCollectedVersions(t *testing.T) {
	f := newFixture(t, 1, onMemory())
	for range 50 {
		f.put([]byte("p"), 8<<10)
	}
	f.checkpoint()
	it := f.store.Iterate(engine.IterOptions{At: f.stamp, AllVersions: true})
	if !it.Next() {
		t.Fatal(it.Err())
	}
	must(t, f.compact(f.stamp-2, 0))
	rows, err := collect(it, exists)
	if err = errors.Join(err, f.store.Err()); err != nil || len(rows) != 2 {
		t.Errorf("the iterator went on with %s and %v, want two versions", describe(rows), err)
	}
}

// Checkpoints and purges can stall the pipeline, so they must not have to sort long keys.
func TestLongKeysCostCheckpointsAndPurgesNoReads(t *testing.T) {
	var reads atomic.Int64
	f := newFixture(t, 1, countingReads(&reads))
	const keys, versions = 40, 4
	head := bytes.Repeat([]byte{'p'}, int(longkey.NewHead))
	for i := range keys * versions {
		f.put(fmt.Appendf(slices.Clip(head), "%03d", i%keys), 1)
	}
	f.checkpoint()
	if blocks := len(f.store.view.Load().blocks); blocks < 2 || blocks > keys*versions/blockRowsMin {
		t.Errorf("%d versions are in %d blocks", keys*versions, blocks)
	}
	if purged, err := f.store.Purge(f.stamp, proceed); err != nil || purged != keys*(versions-1) || reads.Load() > 0 {
		t.Errorf("Purge returned %d and %v after %d reads", purged, err, reads.Load())
	}
	counted := 0
	count := func() bool { counted++; return true }
	if must(t, f.store.Count(nil, nil, f.stamp, count)); counted != keys || reads.Load() > 0 {
		t.Errorf("Count found %d keys with %d reads", counted, reads.Load())
	}
	counted = 0
	if must(t, f.store.Count(fmt.Appendf(slices.Clip(head), "%03d", keys-5), nil, f.stamp, count)); counted != 5 {
		t.Errorf("Count found %d keys from a long bound", counted)
	}
	var listed [][]byte
	must(t, f.store.Keys(nil, nil, f.stamp, func(key []byte) bool { listed = append(listed, key); return true }))
	if len(listed) != keys || !slices.IsSortedFunc(listed, bytes.Compare) || string(listed[0][len(head):]) != "000" {
		t.Errorf("Keys listed %d keys, or not in order", len(listed))
	}
}

func TestIndexKeepsItsHeadUntilItIsRebuilt(t *testing.T) {
	f := newFixture(t, 1, onPebble(vfs.NewMem()))
	must(t, f.store.Close())
	old := emptyView()
	old.head = longkey.OldHead
	must(t, checked.Write(f.config.FS, f.config.path(blocksName), encodeBlocks(old)))
	f.open()
	const keys, keyBytes = 10, 50_000
	for i := range keys {
		f.put(fmt.Appendf(bytes.Repeat([]byte{'p'}, keyBytes), "%d", i), 1)
	}
	f.checkpoint()
	must(t, f.store.Close())
	f.open()
	wantKeys := func() {
		t.Helper()
		listed := 0
		must(t, f.store.Keys(nil, nil, f.stamp, func(key []byte) bool {
			if _, _, err := f.store.Get(key, f.stamp); err != nil || string(key[keyBytes:]) != fmt.Sprint(listed) {
				t.Errorf("key %d ends with %q: %v", listed, key[keyBytes:], err)
			}
			listed++
			return true
		}))
		if listed != keys {
			t.Errorf("%d of %d keys", listed, keys)
		}
	}
	if wantKeys(); f.store.view.Load().keyBytes < keys*keyBytes {
		t.Errorf("the old index has %d bytes of keys", f.store.view.Load().keyBytes)
	}
	f.rebuild()
	if wantKeys(); f.store.view.Load().keyBytes > keys*2*int64(longkey.NewHead) {
		t.Errorf("the new index has %d bytes of keys", f.store.view.Load().keyBytes)
	}
}

func TestRangesPassOverDeletedBlocks(t *testing.T) {
	c, iterations := onMemory(), 0
	c.OpenIndex = func(string, func(error)) (engine.Engine, error) {
		return countingEngine{memory.New(), &iterations}, nil
	}
	f := newFixture(t, 1, c)
	const keys, spared = 10_000, 5_000
	for _, valueBytes := range []int{1, 0} {
		for i := range keys {
			if valueBytes > 0 || i != spared {
				f.put(fmt.Appendf(nil, "p%05d", i), valueBytes)
			}
		}
		f.checkpoint()
	}
	wantCount := func(at engine.Stamp, want int) {
		t.Helper()
		got := 0
		if must(t, f.store.Count(nil, nil, at, func() bool { got++; return true })); got != want {
			t.Errorf("%d keys at stamp %d, want %d", got, at, want)
		}
	}
	wantCount(f.stamp, 1)
	iterations = 0
	if wantCount(f.stamp, 1); iterations > 2 {
		t.Errorf("the second count read the engine %d times", iterations)
	}
	for _, deleted := range []int{0, 1, 127, 128, 3000, keys - 2} {
		wantCount(keys+engine.Stamp(deleted), keys-deleted)
	}
}

type countingEngine struct {
	engine.Engine
	iterations *int
}

func (e countingEngine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	*e.iterations++
	return e.Engine.Scan(lower, upper, at, each)
}

func TestPurgeStepsEndWithinAKey(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	const steps = 3
	for range steps * purgeStepBlocks * 2 * f.config.BlockRows {
		f.put([]byte("p"), 1)
	}
	f.put([]byte("p"), 0)
	f.put([]byte("q"), 1)
	f.checkpoint()
	taken := 0
	_, err := f.store.Purge(f.stamp, func() error {
		taken++
		rows, err := collect(f.store.Iterate(engine.IterOptions{Upper: []byte("q"), At: f.stamp, AllVersions: true}), func(engine.Row) bool { return true })
		if len(rows) > 0 && exists(rows[0]) {
			t.Errorf("after step %d the deleted key begins with the version %d", taken, rows[0].Stamp)
		}
		return err
	})
	if err != nil || taken < steps {
		t.Errorf("Purge returned %v after %d steps", err, taken)
	}
}

func TestHistoryEndsWithItsLastRevision(t *testing.T) {
	var reads atomic.Int64
	f := newFixture(t, 1, countingReads(&reads))
	f.write(1)
	for lease := range int64(1000) {
		f.put(row.LeaseKey(lease), 1000)
	}
	f.checkpoint()
	if rows, err := collect(f.store.History(1, 1, nil), exists); err != nil || len(rows) != 1 || reads.Load() > 2 {
		t.Errorf("the history has %d rows and %v after %d reads", len(rows), err, reads.Load())
	}
}

func TestSegmentsArePrivate(t *testing.T) {
	f := newFixture(t, 1, onBadger(t))
	f.write(1)
	info, err := os.Stat(filepath.Join(f.config.Dir, segmentsDir, "00000001.seg"))
	if must(t, err); info.Mode().Perm() != 0o600 {
		t.Errorf("the segment has mode %v", info.Mode())
	}
}

// A block of deleted keys can end within a key, whose older versions are then in the next block.
func TestPassedBlockRevivesNoKey(t *testing.T) {
	for seed := range seeds(20) {
		f := newFixture(t, seed, small(onMemory()))
		existing, counts := make(map[int]bool), []int{0} // counts[s] is the number of keys at stamp s
		for range 300 {
			key := f.random.IntN(6)
			if existing[key] && f.random.IntN(3) == 0 {
				f.put([]byte{'p', byte(key)}, 0)
				delete(existing, key)
			} else {
				f.put([]byte{'p', byte(key)}, 1)
				existing[key] = true
			}
			if counts = append(counts, len(existing)); f.random.IntN(5) == 0 {
				f.checkpoint()
			}
			// The first count makes the lookup tables that the others use.
			for _, at := range []engine.Stamp{f.stamp, f.stamp, f.readable()} {
				got := 0
				if must(t, f.store.Count(nil, nil, at, func() bool { got++; return true })); got != counts[at] {
					t.Fatalf("seed %d: %d keys at stamp %d, want %d", seed, got, at, counts[at])
				}
			}
		}
	}
}
