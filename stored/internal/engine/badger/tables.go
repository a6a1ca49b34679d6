package badger

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// unlistedExtension is appended to the name of a table that the manifest of a sole copy does not list.
const unlistedExtension = ".unlisted"

// verifyTables reads all tables that Badger's manifest lists, and returns their file names and their
// highest version. It changes no file. It must run before Badger starts, because a corrupt block can
// make a merge panic in a goroutine of Badger.
func verifyTables(dir string, m *marker) (listed map[string]bool, maxVersion uint64, err error) {
	f, err := os.Open(filepath.Join(dir, badger.ManifestFilename))
	if errors.Is(err, fs.ErrNotExist) {
		if m.Position == (engine.Position{}) {
			return nil, 0, nil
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
	listed = make(map[string]bool, len(manifest.Tables))
	for id := range manifest.Tables {
		version, err := verifyTable(table.NewFilename(id, dir))
		if err != nil {
			return nil, 0, err
		}
		listed[table.IDToFilename(id)], maxVersion = true, max(maxVersion, version)
	}
	return listed, maxVersion, nil
}

// dropUnlisted removes the tables that the manifest does not list, or renames them if keep is set.
// Such a table is usually the output of an interrupted merge. If the manifest has lost its end,
// however, the table holds rows that exist nowhere else.
func dropUnlisted(dir string, listed map[string]bool, keep bool) error {
	names, err := filesOf(dir, ".sst")
	if err != nil {
		return err
	}
	for _, name := range names {
		switch path := filepath.Join(dir, name); {
		case listed[name]:
		case keep:
			err = os.Rename(path, path+unlistedExtension)
		default:
			err = os.RemoveAll(path)
		}
		if err != nil {
			return fmt.Errorf("badger: %w", err)
		}
	}
	return nil
}
