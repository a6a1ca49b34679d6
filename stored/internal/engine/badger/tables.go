package badger

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// verifyTables reads all tables that Badger's manifest lists, and returns the names of the other tables
// and the highest version in the listed ones. It must run before Badger starts, because a corrupt block
// can make a merge panic in a goroutine of Badger at every start.
func verifyTables(dir string, m *Marker) (unlisted []string, maxVersion uint64, err error) {
	names, err := filesOf(dir, ".sst")
	if err != nil {
		return nil, 0, err
	}
	f, err := os.Open(filepath.Join(dir, badger.ManifestFilename))
	if errors.Is(err, fs.ErrNotExist) {
		if m.Position == (engine.Position{}) {
			return names, 0, nil
		}
		return nil, 0, fmt.Errorf("badger: %s is missing: %w", badger.ManifestFilename, engine.ErrCorrupt)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("badger: %w", err)
	}
	defer f.Close()
	manifest, _, err := badger.ReplayManifestFile(f, 0, badger.Options{})
	if err != nil {
		return nil, 0, fmt.Errorf("badger: %s: %w: %w", badger.ManifestFilename, err, engine.ErrCorrupt)
	}
	listed := make(map[string]bool, len(manifest.Tables))
	for id := range manifest.Tables {
		version, err := verifyTable(table.NewFilename(id, dir))
		if err != nil {
			return nil, 0, err
		}
		listed[table.IDToFilename(id)], maxVersion = true, max(maxVersion, version)
	}
	return slices.DeleteFunc(names, func(name string) bool { return listed[name] }), maxVersion, nil
}
