package pebble

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// mark is what a Sync writes.
type mark struct {
	engine.Position
	// Manifest is how far Pebble's list of tables had come. Pebble takes a damaged
	// record in it for its end, and would go on without the tables that follow.
	Manifest prefix
}

// prefix is the beginning of a file that is only appended to.
type prefix struct {
	Name  string
	Bytes int64
	CRC   uint32
}

// manifest knows the file that Pebble lists its tables in.
type manifest struct {
	fs   vfs.FS
	dir  string
	name atomic.Pointer[string]
	read prefix // as of the last Sync
}

func (m *manifest) open(name string) (vfs.File, error) { return m.fs.Open(m.fs.PathJoin(m.dir, name)) }

// find looks up the current manifest, which Pebble keeps if it has nothing to flush at Open. It
// refuses a database that has lost the pointer to its manifest, which Pebble would create again empty.
func (m *manifest) find() error {
	desc, err := pebble.Peek(m.dir, m.fs)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("pebble: %w", known(err))
	case desc.Exists:
		name := m.fs.PathBase(desc.ManifestFilename)
		m.name.Store(&name)
	case desc.OptionsFilename != "":
		return fmt.Errorf("pebble: the marker of the current manifest is missing: %w", engine.ErrCorrupt)
	}
	return nil
}

// durable returns all that the file holds now, and makes that durable.
func (m *manifest) durable() (prefix, error) {
	if name := *m.name.Load(); name != m.read.Name {
		m.read = prefix{Name: name}
	}
	f, err := m.open(m.read.Name)
	if err != nil {
		return prefix{}, err
	}
	before := m.read.Bytes
	err = m.read.extend(f, -1)
	if err == nil && m.read.Bytes > before {
		err = f.Sync()
	}
	return m.read, errors.Join(err, f.Close())
}

// check refuses a file that does not begin as it did at a Sync. One that is gone was
// replaced by a later one.
func (m *manifest) check(then prefix) error {
	f, err := m.open(then.Name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	now := prefix{Name: then.Name}
	err = errors.Join(now.extend(f, then.Bytes), f.Close())
	if err == nil && now != then {
		err = fmt.Errorf("%s differs from its content at the last sync: %w", then.Name, engine.ErrCorrupt)
	}
	return err
}

// extend reads on to a size, or to the end if that is negative.
func (p *prefix) extend(f vfs.File, size int64) error {
	buf := make([]byte, 32<<10)
	for p.Bytes != size {
		if left := size - p.Bytes; left > 0 && left < int64(len(buf)) {
			buf = buf[:left]
		}
		n, err := f.ReadAt(buf, p.Bytes)
		p.Bytes += int64(n)
		p.CRC = crc32.Update(p.CRC, crc32.MakeTable(crc32.Castagnoli), buf[:n])
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}
