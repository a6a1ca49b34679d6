package badger

import (
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/enginetest"
)

func kills() int {
	if testing.Short() {
		return 3
	}
	return 6
}

func openSmall(dir string) (engine.Engine, error) {
	return Open(dir, SmallConfig(), slog.New(slog.DiscardHandler))
}

func TestKill(t *testing.T) { enginetest.Kill(t, kills(), openSmall, nil) }

// TestPowerCut kills, and takes away any part of what was not synced.
func TestPowerCut(t *testing.T) { enginetest.Kill(t, kills(), openSmall, loseUnsynced) }

// loseUnsynced empties pages at random behind what the marker says is synced, or removes
// files that it does not know. Tables and the manifest are synced by Badger.
func loseUnsynced(t *testing.T, dir string) {
	t.Helper()
	m, err := readMarker(dir)
	if err != nil {
		t.Fatal(err)
	}
	synced := make(map[string]int64)
	for _, file := range m.Files {
		synced[file.Name] = file.Bytes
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
