package format1

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	pebbledb "github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

// OpenPebble opens the Pebble engine of a store. It changes no file of an existing database.
func OpenPebble(dir string, c pebble.Config, log *slog.Logger) (Store, error) {
	switch desc, err := pebbledb.Peek(dir, vfs.Default); {
	case err != nil:
		return Store{}, fmt.Errorf("pebble: %w", err)
	case desc.Exists:
		c.SoleCopy = func(synced []byte) error { return checkManifest(dir, synced) }
	case desc.OptionsFilename != "": // Pebble would create an empty database
		return Store{}, fmt.Errorf("pebble: the marker of the current manifest is missing: %w", engine.ErrCorrupt)
	}
	e, err := pebble.Open(dir, c, log)
	if err != nil {
		return Store{}, err
	}
	return Store{e, e.Position()}, nil
}

// manifestPrefix is the part of Pebble's manifest that existed at a sync.
type manifestPrefix struct {
	Name  string
	Bytes uint64
	CRC   uint32
}

// checkManifest compares Pebble's manifest with the record of the last sync. Pebble takes a corrupt
// entry for the end of the manifest, and opens without the tables that follow.
func checkManifest(dir string, synced []byte) error {
	var record struct{ Manifest *manifestPrefix }
	if err := json.Unmarshal(synced, &record); err != nil || record.Manifest == nil {
		return err
	}
	want := record.Manifest
	data, err := os.ReadFile(filepath.Join(dir, want.Name))
	switch {
	case errors.Is(err, fs.ErrNotExist): // a later manifest has replaced it
	case err != nil:
		return fmt.Errorf("pebble: %w", err)
	case uint64(len(data)) < want.Bytes || crc32.Checksum(data[:want.Bytes], crc32.MakeTable(crc32.Castagnoli)) != want.CRC:
		return fmt.Errorf("pebble: %s differs from its content at the last sync: %w", want.Name, engine.ErrCorrupt)
	}
	return nil
}
