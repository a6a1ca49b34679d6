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

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	markerName    = "SYNCED"
	markerVersion = 2
	createdName   = "CREATED"
	corruptName   = "CORRUPT"
)

// marker is the file SYNCED: one line of JSON and one with its crc32c in hex,
// so that an operator can read it.
type marker struct {
	Version  int
	Position engine.Position
	Files    []markerFile // write-ahead files
	// Values and NextValues describe the value files of data format 1. Open preserves them, so that
	// release 0.1.0 can still use a directory whose conversion has failed.
	Values     []markerFile `json:",omitempty"`
	NextValues uint32       `json:",omitempty"`
	// Flushed is the highest of Badger's versions in its tables.
	Flushed uint64 `json:",omitempty"`
}

// markerFile is how far a file is durable and intact.
type markerFile struct {
	Name  string
	Bytes int64
	// MaxVersion is the highest of Badger's versions among the rows of a write-ahead file.
	MaxVersion uint64 `json:",omitempty"`

	entries int64 // in the intact bytes; not stored
}

// readMarker returns the marker of dir; the zero one if there was no Sync.
func readMarker(dir string) (*marker, error) {
	if _, err := os.Stat(filepath.Join(dir, corruptName)); err == nil {
		return nil, fmt.Errorf("badger: a merge has lost rows: %w", engine.ErrCorrupt)
	}
	raw, err := os.ReadFile(filepath.Join(dir, markerName))
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(filepath.Join(dir, createdName)); err == nil {
			return nil, fmt.Errorf("badger: %s is missing: %w", markerName, engine.ErrCorrupt)
		}
		return &marker{Version: markerVersion}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("badger: read marker: %w", err)
	}
	line, sum, ok := bytes.Cut(raw, []byte{'\n'})
	if !ok || string(sum) != markerSum(line) {
		return nil, fmt.Errorf("badger: %s fails its checksum: %w", markerName, engine.ErrCorrupt)
	}
	m := &marker{}
	if err := json.Unmarshal(line, m); err != nil {
		return nil, fmt.Errorf("badger: %s: %w: %w", markerName, err, engine.ErrCorrupt)
	}
	if m.Version != markerVersion {
		return nil, fmt.Errorf("badger: %s has version %d, but this program supports version %d", markerName, m.Version, markerVersion)
	}
	return m, nil
}

func markerSum(line []byte) string {
	return fmt.Sprintf("%08x\n", crc32.Checksum(line, castagnoli()))
}

// writeMarker replaces the marker of the engine's directory for good.
func (e *Engine) writeMarker(m *marker) error {
	line, err := json.Marshal(m)
	if err != nil {
		return err
	}
	name := filepath.Join(e.dir, markerName)
	f, err := os.OpenFile(name+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(string(line) + "\n" + markerSum(line))
	if err == nil {
		err = e.fsync(f)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(name+".new", name); err != nil {
		return err
	}
	return e.syncDir()
}

// markCreated records that the directory has a marker.
func (e *Engine) markCreated() error {
	return os.WriteFile(filepath.Join(e.dir, createdName), nil, 0o600)
}

// markCorrupt makes every later Open fail. It needs neither a file descriptor nor free space,
// because the lack of one of them may be the cause.
func (e *Engine) markCorrupt() {
	err := os.Rename(filepath.Join(e.dir, createdName), filepath.Join(e.dir, corruptName))
	if err == nil {
		err = e.held.Sync()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		e.log.Error("recording the corruption on disk failed; the next start finds it by counting the keys", "err", err)
	}
}

func (e *Engine) syncDir() error {
	d, err := os.Open(e.dir)
	if err != nil {
		return err
	}
	return errors.Join(e.fsync(d), d.Close())
}
