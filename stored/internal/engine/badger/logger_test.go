package badger

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestBackgroundFailureIsReported(t *testing.T) {
	for format, want := range map[string]bool{
		"error flushing memtable to disk: %v, retrying":                                true,
		"[Compactor: %d] LOG Compact FAILED with error: no space":                      true,
		"LOG Compact FAILED with error: there is a non-empty level 2 above base level": false,
		"Block cache might be too small. Metrics: %v":                                  false,
	} {
		failed := false
		log := logger{log: slog.New(slog.DiscardHandler), failed: func(string) { failed = true }}
		log.Warningf(format, 1)
		if failed != want {
			t.Errorf("%q: failure %v, want %v", format, failed, want)
		}
	}
	e := mustOpen(t, t.TempDir())
	write(t, e, 1, 3)
	var reported error
	e.config.Fail = func(err error) { reported = err }
	e.onFailure("error flushing memtable to disk")
	if err := e.Close(); reported == nil || !errors.Is(err, reported) {
		t.Errorf("close: %v", err)
	}
	if err := e.db.Close(); err != nil { // what Close leaves to the end of the process
		t.Error(err)
	}
}

// TestCloseLeavesAFailingDisk: Badger tries for ever to write what it has in memory,
// and whoever waits for it never stops.
func TestCloseLeavesAFailingDisk(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	e := mustOpen(t, dir)
	write(t, e, 1, 3)
	if err := os.Rename(dir, dir+".gone"); err != nil {
		t.Fatal(err)
	}
	closed := make(chan error, 1)
	go func() { closed <- e.Close() }()
	select {
	case err := <-closed:
		if err == nil {
			t.Errorf("close: %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("it waits")
	}
	if err := os.Rename(dir+".gone", dir); err != nil {
		t.Fatal(err)
	}
	if err := e.db.Close(); err != nil { // waits for what Close leaves to the end of the process
		t.Error(err)
	}
}
