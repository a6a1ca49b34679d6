package badger

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/filetest"
)

// TestPowerCut kills the engine's process, and then removes any part of what was not synced.
func TestPowerCut(t *testing.T) {
	kills := 6
	if testing.Short() {
		kills = 3
	}
	filetest.Kill(t, kills, openRecording, loseUnsynced)
}

// syncedExtension ends the name of a file whose size is the synced length of a write-ahead file.
const syncedExtension = ".synced"

// openRecording opens an engine that records how far it has synced each write-ahead file.
func openRecording(dir string) (engine.Engine, error) {
	e, err := Open(dir, SmallConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	e.fsync = func(f *os.File) error {
		if filepath.Ext(f.Name()) != walExtension {
			return nil
		}
		intact, scanErr := new(walScan).scan(f, f.Name())
		record, err := os.OpenFile(f.Name()+syncedExtension, os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(scanErr, record.Truncate(intact.Bytes), record.Close())
	}
	return e, nil
}

// loseUnsynced empties pages at random after the synced part of each write-ahead file, or removes
// files that were never synced. Tables and the manifest are synced by Badger.
func loseUnsynced(t *testing.T, dir string) {
	t.Helper()
	records, err := filesOf(dir, syncedExtension)
	if err != nil {
		t.Fatal(err)
	}
	synced := make(map[string]int64)
	for _, name := range records {
		info, err := os.Stat(filepath.Join(dir, name))
		if err := errors.Join(err, os.Remove(filepath.Join(dir, name))); err != nil {
			t.Fatal(err)
		}
		synced[strings.TrimSuffix(name, syncedExtension)] = info.Size()
	}
	names, err := filesOf(dir, walExtension)
	if err != nil {
		t.Fatal(err)
	}
	share := rand.IntN(5) // of four, that are lost
	for _, name := range names {
		path := filepath.Join(dir, name)
		if _, known := synced[name]; !known && rand.IntN(4) < share {
			err = os.Remove(path)
		} else {
			err = losePages(path, synced[name], share)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func losePages(path string, synced int64, share int) error {
	const page = 4 << 10
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for at := synced; at < int64(len(data)); {
		end := min(at/page*page+page, int64(len(data)))
		if rand.IntN(4) < share {
			clear(data[at:end])
		}
		at = end
	}
	return os.WriteFile(path, data, 0o600)
}
