package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

// An operator's copy of a store is not the store of an unknown engine. A swap would put it back into service.
func TestDetectIgnoresCopies(t *testing.T) {
	for want, names := range map[string][]string{
		"":           {"badger-old"},
		EnginePebble: {"pebble", "pebble_copy", "pebble.bak", "Backup"},
		"other":      {"other"},
	} {
		d := &Dir{DataDir: t.TempDir()}
		for _, name := range names {
			if err := os.MkdirAll(filepath.Join(d.DataDir, name, "segments"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := d.Detect(); got != want || err != nil {
			t.Errorf("Detect returned %q, %v for %q, want %q", got, err, names, want)
		}
	}
}
