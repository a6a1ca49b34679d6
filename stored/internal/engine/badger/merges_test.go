package badger

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

// rowsPerTable makes a table of many blocks.
const rowsPerTable = 500

// mergeableTables is enough for Reclaim to merge level 0.
const mergeableTables = 6

// writeTables creates tables in level 0. Each Close flushes one, and none is open long enough to be merged.
func writeTables(t *testing.T, dir string, tables engine.Stamp) {
	t.Helper()
	for i := range tables {
		e := mustOpen(t, dir)
		write(t, e, i*rowsPerTable+1, (i+1)*rowsPerTable)
		if err := e.Sync(1); err != nil {
			t.Fatal(err)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// flushMemtable commits filler rows from a stamp on until Badger has flushed the current memtable.
// It returns the next free stamp.
func flushMemtable(t *testing.T, e *Engine, s engine.Stamp) engine.Stamp {
	t.Helper()
	newest := func() string {
		names, err := filesOf(e.dir, walExtension)
		if err != nil {
			t.Fatal(err)
		}
		return names[len(names)-1]
	}
	first, filler := s, make([]byte, 4<<10)
	for current := newest(); newest() == current; s++ {
		rows := make([]engine.Row, 100)
		for i := range rows {
			rows[i] = engine.Row{Key: key(engine.Stamp(i)), Value: filler, Stamp: s}
		}
		if err := e.Write(rows); err != nil {
			t.Fatal(err)
		}
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		if slices.ContainsFunc(e.db.Tables(), func(i badger.TableInfo) bool { return i.MaxVersion >= version(first) }) {
			return s
		}
		if time.Now().After(deadline) {
			t.Fatal("the memtable was not flushed")
		}
	}
}

func wantCorruptAtOpen(t *testing.T, dir string) {
	t.Helper()
	e, err := Open(dir, SmallConfig(), slog.New(slog.DiscardHandler))
	if err == nil {
		e.Close()
	}
	if !errors.Is(err, engine.ErrCorrupt) {
		t.Errorf("open: %v, want corruption", err)
	}
}

// openMergeable returns an engine with tables in two levels, which Reclaim merges.
func openMergeable(t *testing.T, dir string) *Engine {
	t.Helper()
	e := mustOpen(t, dir)
	s := engine.Stamp(1)
	for range mergeableTables {
		s = flushMemtable(t, e, s)
	}
	if err := e.Reclaim(); err != nil {
		t.Fatal(err)
	}
	flushMemtable(t, e, s)
	if err := e.Sync(1); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestFlushedMemtableIsNotReplayed(t *testing.T) {
	dir := t.TempDir()
	e := mustOpen(t, dir)
	defer e.Close()
	gone := []byte("gone")
	if err := e.Write([]engine.Row{{Key: gone, Value: []byte("v"), Stamp: 1}}); err != nil {
		t.Fatal(err)
	}
	it := engine.Iterate(e, engine.IterOptions{At: 1}) // keeps the first write-ahead file
	defer it.Close()
	it.Next()
	s := flushMemtable(t, e, 2)
	if err := e.Sync(1); err != nil {
		t.Fatal(err)
	}
	if err := e.Purge([]engine.Version{{Key: gone, Stamp: 1}}); err != nil {
		t.Fatal(err)
	}
	s = flushMemtable(t, e, s)
	s = flushMemtable(t, e, s) // the previous flush has removed its file before this one ends
	if err := e.Sync(1); err != nil {
		t.Fatal(err)
	}
	crashed := mustOpen(t, filetest.Copied(t, dir, func(_ string, data []byte) []byte { return data }))
	defer crashed.Close()
	if value, _, err := engine.Get(crashed, gone, s); !errors.Is(err, engine.ErrNotFound) {
		t.Errorf("the purged row is back: %q, %v", value, err)
	}
}

func TestFullDiskFailsTheCommit(t *testing.T) {
	e := mustOpen(t, t.TempDir())
	e.flushBytes, e.diskWaitMax = math.MaxInt64/2, 0
	err := e.Write([]engine.Row{{Key: key(1), Stamp: 1}})
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("commit: %v", err)
	}
	if err := e.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("close: %v", err)
	}
	if err := e.db.Close(); err != nil { // which Close leaves to the end of the process
		t.Error(err)
	}
}

// heldMergeDirEnv names the directory of the child process of TestReclaimReturnsWhenItsMergeIsHeld.
const heldMergeDirEnv = "QUARTET_TEST_HELD_MERGE_DIR"

// A held merge stays blocked until its process ends, so the test runs in a child process.
func TestReclaimReturnsWhenItsMergeIsHeld(t *testing.T) {
	dir := os.Getenv(heldMergeDirEnv)
	if dir == "" {
		dir = t.TempDir()
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), heldMergeDirEnv+"="+dir)
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		e := mustOpen(t, dir)
		defer e.Close()
		if _, _, err := engine.Get(e, key(1), math.MaxUint64); err != nil {
			t.Errorf("get after the restart: %v", err)
		}
		return
	}
	e := openMergeable(t, dir)
	e.flushBytes, e.diskWaitMax = math.MaxInt64/2, 0
	reclaimed := make(chan error, 1)
	go func() { reclaimed <- e.Reclaim() }()
	select {
	case err := <-reclaimed:
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("reclaim: %v, want the engine's failure", err)
		}
	case <-time.After(20 * time.Second):
		t.Fatal("Reclaim has not returned")
	}
	if err := e.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("close: %v, want the engine's failure", err)
	}
}
