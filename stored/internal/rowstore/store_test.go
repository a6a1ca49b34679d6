package rowstore

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

var full = flag.Bool("full", false, "run twenty times as many seeds")

// seeds returns the number of random runs.
func seeds(n uint64) uint64 {
	if *full {
		return 20 * n
	}
	return n
}

func TestStoreAgreesWithModel(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many seeds on each engine")
	}
	for name, c := range map[string]struct {
		config func(testing.TB) Config
		seeds  uint64
	}{
		"memory": {func(testing.TB) Config { return onMemory() }, 4},
		"pebble": {func(testing.TB) Config { return onPebble(vfs.NewMem()) }, 2},
		"badger": {onBadger, 2},
	} {
		for seed := range seeds(c.seeds) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				f := newFixture(t, seed, small(c.config(t)))
				f.longKeys, f.bookkeeping, f.tight = seed%2 == 1, true, true
				for i := 1; i <= 90; i++ {
					must(t, f.step())
					must(t, f.checkSome())
					switch {
					case i%45 == 0:
						f.rebuild()
					case i%20 == 0 && name != "memory":
						must(t, f.store.ReclaimIndex(i%40 == 0))
						must(t, f.store.Close())
						f.open()
					case i%10 != 0:
						continue
					}
					f.checkAll()
				}
			})
		}
	}
}

// The power is cut at a random file operation of a checkpoint, a purge, a rewrite or a rebuild. The
// store must open without a rebuild, unless the cut interrupted one, and a rebuild must agree.
func TestPowerCutAtAnyOperation(t *testing.T) {
	for seed := range seeds(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			disk := &cuttableDisk{mem: vfs.NewCrashableMem(), random: rand.New(rand.NewPCG(seed, 1))}
			f := newFixture(t, seed, small(onPebble(disk.fs())))
			f.bookkeeping, f.tight = true, true
			for range 12 {
				disk.cutAfter(1 + f.random.Int64N(150))
				var synced engine.Stamp
				rebuilding := false
				for disk.clone.Load() == nil {
					if synced, rebuilding = f.store.Synced().Stamp, f.random.IntN(25) == 0; rebuilding {
						f.rebuild()
					} else {
						must(t, f.step())
					}
				}
				must(t, f.store.Close())
				disk = &cuttableDisk{mem: disk.clone.Load(), random: disk.random}
				f.config = small(onPebble(disk.fs()))
				if s, err := Open(f.config); rebuilding && errors.Is(err, ErrIndex) {
					must(t, DropIndex(f.config.FS, f.config.Dir))
				} else {
					must(t, err)
					must(t, s.Close())
				}
				if f.open(); f.stamp < synced {
					t.Fatalf("the store opened at stamp %d, and stamp %d was synced", f.stamp, synced)
				}
				if f.checkAll(); f.random.IntN(3) == 0 {
					f.rebuild()
					f.checkAll()
				}
			}
		})
	}
}

// cuttableDisk records what a power cut before a chosen write would leave.
type cuttableDisk struct {
	mem    *vfs.MemFS
	random *rand.Rand
	left   atomic.Int64
	clone  atomic.Pointer[vfs.MemFS]
}

func (d *cuttableDisk) cutAfter(writes int64) { d.left.Store(writes) }

func (d *cuttableDisk) fs() vfs.FS {
	return errorfs.Wrap(d.mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && d.left.Add(-1) == 0 {
			d.clone.Store(d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * d.random.IntN(3), RNG: d.random}))
		}
		return nil
	}))
}

func TestFailedWriteEndsTheStore(t *testing.T) {
	var failing atomic.Bool
	c := onMemory()
	c.FS = errorfs.Wrap(c.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if failing.Load() && op.Kind == errorfs.OpFileSyncData {
			return errorfs.ErrInjected
		}
		return nil
	}))
	f := newFixture(t, 1, c)
	f.write(10)
	f.checkpoint()
	f.write(10)
	failing.Store(true)
	if err := f.store.Checkpoint(engine.Position{Stamp: f.stamp}); !errors.Is(err, errorfs.ErrInjected) {
		t.Fatalf("the checkpoint returned %v", err)
	}
	failing.Store(false)
	// A second fsync may succeed although the data of the first one is lost.
	for _, err := range []error{f.store.Checkpoint(engine.Position{Stamp: f.stamp}), f.store.Watch(t.Context())} {
		if !errors.Is(err, errorfs.ErrInjected) || f.store.Synced().Stamp != 10 {
			t.Errorf("after the failure: %v at stamp %d", err, f.store.Synced().Stamp)
		}
	}
}

func TestSpaceAndBlocksReturnAfterDeletes(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	for range 20 {
		f.write(100)
		f.checkpoint()
	}
	f.stamp++
	for _, r := range f.existing(string(allKeys[0]), string(allKeys[1]), f.stamp) {
		tombstone := engine.Row{Key: r.Key, Stamp: f.stamp}
		f.versions[string(r.Key)] = append(f.versions[string(r.Key)], tombstone)
		must(t, f.store.Append(tombstone))
	}
	f.write(1)
	f.checkpoint()
	before := f.store.Sizes().Disk
	for range 2 { // the second purge joins the blocks that different steps have left
		must(t, f.compact(f.stamp, 0))
	}
	if v := f.store.view.Load(); f.store.Sizes().Disk > before/100 || len(v.blocks) > 2 || v.rows > 4 {
		t.Errorf("%d of %d bytes and %d blocks with %d rows are left", f.store.Sizes().Disk, before, len(v.blocks), v.rows)
	}
	if _, _, err := f.store.Get(row.Key([]byte("m0")), f.stamp-1); !errors.Is(err, ErrPurged) {
		t.Errorf("a read below the floor returned %v", err)
	}
	f.checkAll()
	f.rebuild()
	f.checkAll()
}

func TestLookupTablesKeepTheirLimit(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	for range 10 {
		f.write(100)
		f.checkpoint()
		for range 200 {
			must(t, f.checkGet(row.Key(f.key()), f.stamp))
		}
		if got := f.store.Stats().LookupBytes; got <= 0 || got > f.config.LookupBytes {
			t.Fatalf("the tables take %d bytes, and the limit is %d", got, f.config.LookupBytes)
		}
	}
}

func TestLoadCopiesAStore(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	f.longKeys = true
	f.write(1500)
	var rows []engine.Row
	for _, versions := range f.versions {
		rows = append(rows, versions...)
	}
	slices.SortFunc(rows, func(a, b engine.Row) int {
		return compareEntries(entry{key: a.Key, stamp: a.Stamp}, entry{key: b.Key, stamp: b.Stamp})
	})
	load := func(rows []engine.Row) (*fixture, error) {
		copied := newFixture(t, 2, small(onMemory()))
		copied.model = f.model
		return copied, copied.store.Load(engine.Position{Stamp: f.stamp}, func() ([]engine.Row, error) {
			run := rows[:min(len(rows), 100)]
			if rows = rows[len(run):]; len(run) == 0 {
				return nil, io.EOF
			}
			return run, nil
		}, t.TempDir(), func(int64, int64) error { return nil })
	}
	copied, err := load(rows)
	must(t, err)
	copied.checkAll()
	for name, bad := range map[string][]engine.Row{
		"out of order":       {rows[1], rows[0]},
		"twice":              {rows[0], rows[0]},
		"above the position": {{Key: []byte("l"), Stamp: f.stamp + 1}},
		"malformed":          {{Key: []byte("ka"), Value: []byte{0xff}, Stamp: 1}},
		"without a key":      {{Stamp: 1}},
	} {
		if _, err := load(bad); !errors.Is(err, engine.ErrCorrupt) {
			t.Errorf("rows %s: got %v", name, err)
		}
	}
}

// Every revision overwrites the next of some keys, so a reader can compute the state at any stamp.
func TestReadersBesideCheckpointsAndCompactions(t *testing.T) {
	const keys, revisions = 50, 12_000
	c := small(onPebble(vfs.NewMem()))
	c.SegmentBytes = 32 << 10
	s := newFixture(t, 1, c).store
	key := func(stamp engine.Stamp) []byte { return fmt.Appendf(nil, "%02d", stamp%keys) }
	var present, reads atomic.Uint64
	var done atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer done.Store(true)
	read := func() error {
		at := engine.Stamp(present.Load())
		rows, err := collect(s.Iterate(engine.IterOptions{Lower: allKeys[0], Upper: allKeys[1], At: at}), exists)
		if err == nil && len(rows) != int(min(at, keys)) {
			return fmt.Errorf("%d keys at stamp %d", len(rows), at)
		}
		for _, r := range rows {
			if _, stamp, err := s.Get(r.Key, at); err != nil {
				return err
			} else if stamp != r.Stamp || r.Stamp > at || r.Stamp+keys <= at {
				return fmt.Errorf("key %q at stamp %d has the versions %d and %d", r.Key, at, r.Stamp, stamp)
			}
		}
		reads.Add(1)
		return err
	}
	compact := func() error {
		floor := s.Synced().Stamp
		_, err := s.Purge(floor, proceed)
		return errors.Join(err, s.Seal(), s.Collect(int64(floor), ampleRoom, proceed), s.Scrub(func(int) error { return nil }))
	}
	for _, work := range []func() error{read, read, compact} {
		running.Go(func() {
			for !done.Load() {
				if err := work(); err != nil && !errors.Is(err, ErrPurged) {
					t.Error(err)
					return
				}
			}
		})
	}
	for stamp := engine.Stamp(1); (stamp <= revisions || reads.Load() < 100) && !t.Failed(); stamp++ {
		value := kv.Encode(&keyspace.Item{Key: key(stamp), Create: 1, Mod: int64(stamp), Version: 1})
		must(t, s.Append(engine.Row{Key: row.Key(key(stamp)), Value: value, Stamp: stamp}))
		if present.Store(uint64(stamp)); s.Full() {
			must(t, s.Checkpoint(engine.Position{Stamp: stamp}))
		}
	}
}

func TestMalformedBlocksFileIsRefused(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	f.write(100)
	f.checkpoint()
	v := f.store.view.Load()
	raw := encodeBlocks(v)
	if got, ok := decodeBlocks(raw); !ok || got.summary != v.summary || len(got.blocks) != len(v.blocks) {
		t.Fatalf("the file of %d blocks was decoded as %+v, %t", len(v.blocks), got, ok)
	}
	for n := range raw {
		if got, ok := decodeBlocks(raw[:n]); ok && len(got.blocks) == len(v.blocks) {
			t.Errorf("the first %d of %d bytes passed for the whole file", n, len(raw))
		}
	}
}

// With tiny values, the history takes more space than the keys. It is garbage only once it is compacted.
func TestKeptHistoryIsNotWaste(t *testing.T) {
	s := newFixture(t, 1, onMemory()).store
	const revisions = 60_000
	for stamp := engine.Stamp(1); stamp <= revisions; stamp++ {
		key := fmt.Appendf(nil, "%060d", stamp)
		h := row.History{Stamp: uint64(stamp), Changes: []row.Change{{Key: key}}}
		value := kv.Encode(&keyspace.Item{Key: key, Create: 1, Mod: int64(stamp), Version: 1})
		must(t, s.Append(engine.Row{Key: row.Key(key), Value: value, Stamp: stamp}))
		must(t, s.Append(engine.Row{Key: row.HistoryKey(int64(stamp)), Value: append(h.Encode(), make([]byte, 30)...), Stamp: stamp}))
	}
	wasteful := func(compact int64) bool {
		garbage, live := s.Garbage(compact)
		return garbage > live/4
	}
	if wasteful(2) {
		t.Error("rows in the write buffer count as garbage")
	}
	must(t, s.Checkpoint(engine.Position{Stamp: revisions}))
	if early, late := wasteful(revisions/10), wasteful(revisions); early || !late {
		t.Errorf("much is garbage: %t after a tenth of the history and %t after all of it", early, late)
	}
}
