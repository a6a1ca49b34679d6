package segment

import (
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Remains describes what Salvage could not read.
type Remains struct {
	// HasManifest is false if the manifest is corrupt. The other fields are then zero.
	HasManifest bool
	// Position, Next and Revision are those of the last Sync.
	Position engine.Position
	Next     uint64
	Revision int64
	// Gaps are the unreadable records before Next.
	Gaps Gaps
}

// Salvage calls each with every readable record in dir, and changes no file. The manifest may be corrupt
// or stale, so Salvage also reads the bytes that the manifest does not list. The records therefore come
// in any order, and some come twice.
func Salvage(disk vfs.FS, dir string, each func(*Record) error, report func(done, total int64)) (Remains, error) {
	m, err := readManifest(disk, dir)
	if errors.Is(err, engine.ErrCorrupt) {
		m = &manifest{}
	} else if err != nil {
		return Remains{}, err
	}
	remains := Remains{HasManifest: err == nil, Position: m.Position, Next: m.Next, Revision: m.Revision}
	unlisted, err := disk.List(dir)
	if err != nil {
		return remains, err
	}
	unlisted = slices.DeleteFunc(unlisted, func(name string) bool { return !strings.HasSuffix(name, extension) })
	dicts, err := loadDictionaries(disk, dir)
	if err != nil {
		return remains, err
	}
	var content image
	for i, info := range m.Segments {
		report(int64(i), int64(len(m.Segments)))
		name := fileName(info.ID)
		if err := content.load(disk, disk.PathJoin(dir, name)); err != nil {
			return remains, err
		}
		found, err := content.scan(info, dicts, each)
		if err != nil {
			return remains, err
		}
		if remains.Gaps = append(remains.Gaps, found.gaps...); int64(len(content.raw)) <= info.Bytes() {
			unlisted = slices.DeleteFunc(unlisted, func(other string) bool { return other == name })
		}
	}
	for i, name := range unlisted {
		report(int64(i), int64(len(unlisted)))
		if err := content.load(disk, disk.PathJoin(dir, name)); err != nil {
			return remains, err
		}
		if _, err := content.scan(Info{Next: math.MaxUint64, DataBytes: int64(len(content.raw))}, dicts, each); err != nil {
			return remains, err
		}
	}
	return remains, nil
}
