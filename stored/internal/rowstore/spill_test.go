package rowstore

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// spillingFixture returns a fixture that has spilled several times since its checkpoint, and has purged in between.
func spillingFixture(t *testing.T) *fixture {
	c := small(onPebble(vfs.NewMem()))
	c.BufferBytes = 1 << 10
	f := newFixture(t, 1, c)
	f.write(50)
	f.checkpoint()
	synced := f.stamp
	for i := range 100 {
		f.write(1)
		must(t, f.store.Spill())
		if rows := f.store.Stats().BufferedRows; rows > spillBuffers*c.BufferBytes/entryOverheadBytes {
			t.Fatalf("the write buffer holds %d rows", rows)
		}
		if i == 50 {
			must(t, f.compact(synced-10, -1))
			must(t, f.store.Scrub(func(int) error { return nil }))
		}
	}
	if !f.store.Full() {
		t.Error("no checkpoint is due after a spill")
	}
	f.checkAll()
	return f
}

func TestCheckpointMakesASpillDurable(t *testing.T) {
	f := spillingFixture(t)
	f.checkpoint()
	want := f.stamp
	_ = f.store.fail(errors.New("killed")) // Close saves nothing now
	_ = f.store.Close()
	if f.open(); f.stamp != want {
		t.Errorf("the store is at stamp %d, want %d", f.stamp, want)
	}
	f.checkAll()
}

func TestStopAfterASpillRebuildsTheIndex(t *testing.T) {
	f := spillingFixture(t)
	want := f.store.Synced().Stamp
	must(t, f.store.Close())
	if _, err := Open(f.config); !errors.Is(err, ErrSpilled) || !errors.Is(err, ErrIndex) {
		t.Fatalf("open: %v", err)
	}
	if f.rebuild(); f.stamp != want {
		t.Errorf("the store is at stamp %d, want %d", f.stamp, want)
	}
	f.write(100)
	f.checkpoint()
	f.checkAll()
}

func TestSpillWaitsForTheRunningCheckpoint(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	f.write(20)
	pos := f.store.Synced()
	pos.Stamp = f.stamp
	c, err := f.store.Begin(pos)
	must(t, err)
	f.write(500)
	spilled := make(chan error)
	go func() { spilled <- f.store.Spill() }()
	must(t, errors.Join(c.Sync(), c.Finish(), <-spilled))
	if rows := f.store.Stats().BufferedRows; rows != 0 {
		t.Errorf("%d rows were not spilled", rows)
	}
	if _, err := readBlocks(f.config.FS, f.config.path(blocksName)); !errors.Is(err, ErrSpilled) {
		t.Errorf("the earlier checkpoint has left BLOCKS valid: %v", err)
	}
	f.checkAll()
}
