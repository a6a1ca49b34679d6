package badger

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// fillerRows is the number of rows of writeFiller. They fill a quarter of a resting engine's memtable.
const fillerRows = restingMemtableBytes / 4 / fillerBytes

const fillerBytes = 4 << 10

// writeFiller writes a version of fillerRows keys, which differ from those of write.
func writeFiller(e *Engine, s engine.Stamp) error {
	rows, filler := make([]engine.Row, fillerRows), make([]byte, fillerBytes)
	for i := range rows {
		rows[i] = engine.Row{Key: append([]byte("filler"), key(engine.Stamp(i))...), Value: filler, Stamp: s}
	}
	return e.Write(rows)
}

// fillLevelZero writes until done returns true, and returns the error of a write.
func fillLevelZero(t *testing.T, e *Engine, done func() bool) error {
	t.Helper()
	for s := engine.Stamp(1); !done(); s++ {
		if s > 4*4*restingTablesMax {
			t.Fatalf("level 0 has %d tables, and the engine has not reacted", e.db.Levels()[0].NumTables)
		}
		if err := writeFiller(e, s); err != nil {
			return err
		}
	}
	return nil
}

// compactorsRun reports whether any Badger of this process has a compactor.
func compactorsRun() bool {
	return running("created by github.com/dgraph-io/badger/v4.(*levelsController).startCompact")
}

// running reports whether the stack of any goroutine contains a text.
func running(text string) bool {
	stacks := make([]byte, 1<<20)
	return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte(text))
}

func TestSmallIndexIsMergedWithoutCompactors(t *testing.T) {
	e := mustOpen(t, t.TempDir())
	defer e.Close()
	e.smallIndexBytes *= 2 // the filler does not shrink in a table as real rows do
	write(t, e, 1, 100)
	merged := func() bool { levels := e.db.Levels(); return levels[len(levels)-1].NumTables > 0 }
	if err := fillLevelZero(t, e, merged); err != nil {
		t.Fatal(err)
	}
	check(t, e, 1, 100)
	if o := e.db.Opts(); compactorsRun() || o.MemTableSize != restingMemtableBytes {
		t.Errorf("the engine has %d compactors and memtables of %d bytes", o.NumCompactors, o.MemTableSize)
	}
}

func TestLargeIndexRestsWhileItIsNotWritten(t *testing.T) {
	e := mustOpen(t, t.TempDir())
	defer e.Close()
	e.smallIndexBytes = 0
	write(t, e, 1, 100)
	var reader errgroup.Group
	stop := make(chan struct{})
	reader.Go(func() error { return readUntil(e, stop) })
	defer func() {
		close(stop)
		if err := reader.Wait(); err != nil {
			t.Errorf("a concurrent read: %v", err)
		}
	}()
	if err := fillLevelZero(t, e, func() bool { return !e.resting.Load() }); err != nil {
		t.Fatal(err)
	}
	if !compactorsRun() || e.db.Opts().MemTableSize != SmallConfig().MemtableBytes || !e.restTimer.Stop() {
		t.Fatal("the working engine lacks its compactors, its memtables or its timer")
	}
	if err := e.Reclaim(); err != nil {
		t.Fatal(err)
	}
	if e.maybeRest(); e.resting.Load() || !e.restTimer.Stop() {
		t.Fatal("the engine has not postponed its rest after a write")
	}
	if e.maybeRest(); !e.resting.Load() {
		t.Fatal("the engine does not rest")
	}
	if !waitUntil(func() bool { return !compactorsRun() }) {
		t.Fatal("the resting engine has compactors")
	}
	write(t, e, 101, 200)
	check(t, e, 1, 200)
}

func readUntil(e *Engine, stop <-chan struct{}) error {
	for {
		select {
		case <-stop:
			return nil
		default:
		}
		if _, _, err := engine.Get(e, key(1), 1); err != nil {
			return err
		}
	}
}

// onLog is a log's destination that calls a function for each line with a text.
type onLog struct {
	text string
	call func()
}

func (l onLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(l.text)) {
		l.call()
	}
	return len(line), nil
}

// waitUntil polls a condition, and reports whether it has become true within a generous limit.
func waitUntil(done func() bool) bool {
	for deadline := time.Now().Add(20 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func TestWriteDoesNotWaitForTheMergeOfALargeIndex(t *testing.T) {
	e := mustOpen(t, t.TempDir())
	defer e.Close()
	e.smallIndexBytes = 0
	written := make(chan error, 1)
	// Only the reopened Badger gets this log, which keeps its merge from ending before the write.
	e.log = slog.New(slog.NewTextHandler(onLog{"Flattening done", func() {
		if !waitUntil(func() bool { return len(written) > 0 }) {
			t.Error("a write that began during the reopen waits for the merge")
		}
	}}, &slog.HandlerOptions{Level: slog.LevelDebug}))
	var reclaim errgroup.Group
	e.using.RLock() // delays the reopen, as a scan does
	reclaim.Go(e.Reclaim)
	reopening := waitUntil(func() bool { return running("(*Engine).reopen") })
	go func() { written <- writeFiller(e, 1) }()
	writing := waitUntil(func() bool { return running("(*Engine).makeRoom") })
	e.using.RUnlock()
	if err := errors.Join(reclaim.Wait(), <-written); err != nil || !reopening || !writing {
		t.Fatalf("error %v; the reopen has begun: %t; the write has begun: %t", err, reopening, writing)
	}
}

func TestFailedReopenFailsTheEngine(t *testing.T) {
	dir, c := t.TempDir(), SmallConfig()
	var reported error
	c.Fail = func(err error) { reported = err }
	e, err := Open(dir, c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	e.smallIndexBytes = 0
	write(t, e, 1, 100)
	refused := filepath.Join(dir, "nonumber"+walExtension)
	if err := os.WriteFile(refused, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := e.Reclaim(); err == nil || !errors.Is(err, reported) {
		t.Fatalf("reclaim: %v; reported: %v", err, reported)
	}
	_, _, getErr := engine.Get(e, key(1), 1)
	for _, err := range []error{getErr, writeFiller(e, 101), e.Sync(1), e.Close()} {
		if !errors.Is(err, reported) {
			t.Errorf("a later call: %v, want the engine's failure", err)
		}
	}
	if err := os.Remove(refused); err != nil {
		t.Fatal(err)
	}
	e = mustOpen(t, dir)
	defer e.Close()
	check(t, e, 1, 100)
}
