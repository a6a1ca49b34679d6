package badger

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// MarkerName is the file that holds the Marker.
	MarkerName    = "SYNCED"
	markerVersion = 2
	createdName   = "CREATED"
)

// Marker is the file SYNCED: one line of JSON and one with its crc32c in hex,
// so that an operator can read it.
type Marker struct {
	Version  int
	Position engine.Position
	// Sync does not write the remaining fields. Open maintains them, so that a directory whose conversion
	// has failed can be checked again, and release 0.1.0 can still use it.
	Files      []FilePrefix `json:",omitempty"` // write-ahead files
	Values     []FilePrefix `json:",omitempty"`
	NextValues uint32       `json:",omitempty"`
	// Flushed is the highest of Badger's versions in its tables.
	Flushed uint64 `json:",omitempty"`
}

// FilePrefix is how far a file is durable and intact.
type FilePrefix struct {
	Name  string
	Bytes int64
	// MaxVersion is the highest of Badger's versions among the rows of a write-ahead file.
	MaxVersion uint64 `json:",omitempty"`

	entries int64 // in the intact bytes; not stored
}

// readMarker returns the marker of dir; the zero one if there was no Sync.
func readMarker(dir string) (*Marker, error) {
	raw, err := os.ReadFile(filepath.Join(dir, MarkerName))
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(filepath.Join(dir, createdName)); err == nil {
			return nil, fmt.Errorf("badger: %s is missing: %w", MarkerName, engine.ErrCorrupt)
		}
		return &Marker{Version: markerVersion}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("badger: read marker: %w", err)
	}
	line, _, _ := bytes.Cut(raw, []byte{'\n'})
	if !bytes.Equal(raw, SealMarker(line)) {
		return nil, fmt.Errorf("badger: %s fails its checksum: %w", MarkerName, engine.ErrCorrupt)
	}
	m := &Marker{}
	if err := json.Unmarshal(line, m); err != nil {
		return nil, fmt.Errorf("badger: %s: %w: %w", MarkerName, err, engine.ErrCorrupt)
	}
	if m.Version != markerVersion {
		return nil, fmt.Errorf("badger: %s has version %d, but this program supports version %d", MarkerName, m.Version, markerVersion)
	}
	return m, nil
}

// SealMarker returns the content of a marker file for a line of JSON.
func SealMarker(line []byte) []byte {
	return fmt.Appendf(nil, "%s\n%08x\n", line, crc32.Checksum(line, castagnoli()))
}

// writeMarker replaces the marker atomically and durably.
func (e *Engine) writeMarker(m *Marker) error {
	line, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(e.dir, MarkerName), SealMarker(line), 0o600)
}
