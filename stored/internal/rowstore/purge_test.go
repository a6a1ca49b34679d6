package rowstore

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

func TestBookkeepingHasItsOwnFloor(t *testing.T) {
	f := newFixture(t, 1, small(onPebble(vfs.NewMem())))
	f.bookkeeping = true
	f.write(300)
	f.checkpoint()
	f.bookkeepingFloor = f.stamp
	if versions, err := f.store.PurgeBookkeeping(f.stamp, proceed); err != nil || versions == 0 {
		t.Fatalf("%d versions were purged: %v", versions, err)
	}
	// The second round checks the floors in BLOCKS, and that a later Collect still finds the garbage.
	for round := range 2 {
		_, _, err := f.store.Get(row.LeaseKey(1), f.stamp-1)
		_, iterated := collect(f.store.Iterate(engine.IterOptions{Lower: []byte{row.PrefixLease}, At: f.stamp - 1}), exists)
		if !errors.Is(err, ErrPurged) || !errors.Is(iterated, ErrPurged) {
			t.Errorf("round %d: reads below the floor returned %v and %v", round, err, iterated)
		}
		f.checkAll()
		must(t, f.store.Close())
		f.open()
	}
	must(t, f.store.Seal())
	must(t, f.store.Collect(0, ampleRoom, proceed))
	f.rebuild()
	f.checkAll()
	all, err := collect(f.store.Iterate(engine.IterOptions{Lower: []byte{row.PrefixLease}, At: f.stamp, AllVersions: true}),
		func(r engine.Row) bool { return exists(r) || r.Stamp < f.stamp })
	if want := f.existing("l", "m", f.stamp); err != nil || len(all) != len(want) {
		t.Errorf("the segments hold %d versions of %d leases: %v", len(all), len(want), err)
	}
}

// The versions of one key span several steps of a purge, and each step must name its newest one.
func TestPurgeRemovesAllVersionsOfAHotKeyFromTheEngine(t *testing.T) {
	const versions = 4 * 4 * purgeStepBlocks
	s := newFixture(t, 1, small(onPebble(vfs.NewMem()))).store
	for stamp := engine.Stamp(1); stamp <= versions; stamp++ {
		must(t, s.Append(engine.Row{Key: row.MetaKey(), Value: []byte("v"), Stamp: stamp}))
	}
	must(t, s.Checkpoint(engine.Position{Stamp: versions}))
	_, err := s.Purge(versions, proceed)
	must(t, err)
	left, err := collect(engine.Iterate(s.index, engine.IterOptions{At: allStamps, AllVersions: true}), exists)
	if err != nil || len(left) != 1 {
		t.Errorf("the engine keeps %d versions: %v", len(left), err)
	}
}

func TestBlocksFileWithOneFloorIsRead(t *testing.T) {
	var raw []byte
	for _, n := range []uint64{
		20,                            // indexed records
		0, 0, 0, 99, 3, 30, 300, 7, 9, // one block with floor 7
	} {
		raw = binary.AppendUvarint(raw, n)
	}
	v, ok := decodeBlocks(raw)
	if !ok {
		t.Fatal("the file was refused")
	}
	if b := v.blocks[0]; v.indexed != 20 || b.floors != (floors{7, 7}) || b.changed != 9 || b.summary != (summary{99, 3, 30, 300}) {
		t.Errorf("%d records and the block %+v", v.indexed, b)
	}
}

func TestLargeBufferedRowsAreNotGarbage(t *testing.T) {
	const small, large, largeBytes = 1000, 10, 1 << 20
	s := newFixture(t, 1, onMemory()).store
	for id := range int64(small) {
		must(t, s.Append(engine.Row{Key: row.LeaseKey(id), Value: []byte("v"), Stamp: 1}))
	}
	must(t, s.Checkpoint(engine.Position{Stamp: 1}))
	for id := range int64(large) {
		must(t, s.Append(engine.Row{Key: row.LeaseKey(small + id), Value: make([]byte, largeBytes), Stamp: 2}))
	}
	if garbage, _ := s.Garbage(0); garbage > largeBytes/10 {
		t.Errorf("%d KiB count as garbage", garbage>>10)
	}
}
