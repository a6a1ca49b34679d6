package badger

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// TestDiskStaysBounded overwrites a few keys many times, and purges every superseded version.
func TestDiskStaysBounded(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("writes 43 MB")
	}
	t.Run("working", func(t *testing.T) { testDiskStaysBounded(t, true) })
	t.Run("resting", func(t *testing.T) { testDiskStaysBounded(t, false) })
}

func testDiskStaysBounded(t *testing.T, fixed bool) {
	c := SmallConfig()
	c.Fixed = fixed
	e, err := opener(c)(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	const keys, perSync, syncs = 100, 5000, 30
	history := func(s engine.Stamp) []byte { return binary.BigEndian.AppendUint64([]byte{'h'}, uint64(s)) }
	var s, floor engine.Stamp
	for range syncs {
		var rows []engine.Row
		for range perSync {
			s++
			rows = append(rows, engine.Row{Key: key(s % keys), Value: make([]byte, 256), Stamp: s},
				engine.Row{Key: history(s), Value: key(s % keys), Stamp: s})
		}
		if err := e.Write(rows); err != nil {
			t.Fatal(err)
		}
		if err := e.Sync(1); err != nil {
			t.Fatal(err)
		}
		var versions []engine.Version
		for ; floor < s-keys; floor++ {
			versions = append(versions, engine.Version{Key: key(floor % keys), Stamp: floor}, engine.Version{Key: history(floor), Stamp: floor})
		}
		if err := e.Purge(versions); err != nil {
			t.Fatal(err)
		}
	}
	// A full level 0 of a working engine has five tables. One more memtable is being written.
	bound := 6 * c.MemtableBytes
	for deadline := time.Now().Add(time.Minute); e.Size() > bound; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d bytes on disk for %d keys, more than %d", e.Size(), keys, bound)
		}
	}
	t.Logf("%d MB written, %d MB on disk", s*300>>20, e.Size()>>20)
}

func TestMergeDropsPurgedVersions(t *testing.T) {
	const keys, rounds = 1000, 6
	dir := t.TempDir()
	e := mustOpen(t, dir)
	defer func() { e.Close() }()
	for round := engine.Stamp(1); round <= rounds; round++ {
		rows := []engine.Row{{Key: []byte("kept"), Value: []byte("v"), Stamp: round}}
		var ended []engine.Version
		for i := range engine.Stamp(keys) {
			rows = append(rows, engine.Row{Key: key(round*keys + i), Value: []byte("v"), Stamp: round})
			ended = append(ended, engine.Version{Key: key(round*keys + i), Stamp: round})
		}
		err := e.Write(rows)
		if err == nil {
			err = e.Sync(1)
		}
		if err = errors.Join(err, e.Purge(ended), e.Close()); err != nil { // Close writes a table
			t.Fatal(err)
		}
		e = mustOpen(t, dir)
	}
	if err := e.Reclaim(); err != nil {
		t.Fatal(err)
	}
	rows := uint32(0)
	for _, table := range e.db.Tables() {
		rows += table.KeyCount
	}
	if _, _, err := engine.Get(e, []byte("kept"), 1); err != nil || rows > 2*rounds {
		t.Errorf("the tables hold %d rows; the oldest version of a key that was not purged: %v", rows, err)
	}
}
