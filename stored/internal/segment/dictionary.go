package segment

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/klauspost/compress/s2"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// dictionariesMax limits the dictionaries of a log, which all stay in memory.
	dictionariesMax     = 32
	dictionaryCopies    = 2
	dictionaryExtension = ".dict"
)

// dictionaryID is the checksum of a dictionary. 0 means no dictionary.
type dictionaryID uint32

func idOf(content []byte) dictionaryID { return dictionaryID(crc32.Checksum(content, castagnoli)) }

// idInName returns the ID in the name of a dictionary's file, or 0 for any other file.
func idInName(name string) dictionaryID {
	digits, _, found := strings.Cut(name, dictionaryExtension)
	id, err := strconv.ParseUint(digits, 16, 32)
	if !found || err != nil {
		return 0
	}
	return dictionaryID(id)
}

type dictionary struct {
	content []byte
	decoder *s2.Dict
}

// dictionaries holds the compression dictionaries of one directory.
type dictionaries struct {
	disk vfs.FS
	dir  string

	mu   filesys.Mutex // serializes changes of the files and of byID
	byID atomic.Pointer[map[dictionaryID]dictionary]
}

// loadDictionaries reads every dictionary in dir that has an intact copy.
func loadDictionaries(disk vfs.FS, dir string) (*dictionaries, error) {
	d := &dictionaries{disk: disk, dir: dir}
	d.byID.Store(&map[dictionaryID]dictionary{})
	names, err := disk.List(dir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		id := idInName(name)
		for n := 0; id != 0 && !d.has(id) && n < dictionaryCopies; n++ {
			if content, err := d.read(id, n); err == nil {
				d.publish(content)
			} else if !errors.Is(err, engine.ErrCorrupt) {
				return nil, err
			}
		}
	}
	return d, nil
}

func (d *dictionaries) all() map[dictionaryID]dictionary { return *d.byID.Load() }

func (d *dictionaries) has(id dictionaryID) bool { return d.all()[id].decoder != nil }

func (d *dictionaries) path(id dictionaryID, n int) string {
	return d.disk.PathJoin(d.dir, fmt.Sprintf("%08x%s%d", id, dictionaryExtension, n+1))
}

// read returns copy n of a dictionary.
func (d *dictionaries) read(id dictionaryID, n int) (content []byte, err error) {
	err = checked.RetryRead(func() (err error) { content, err = checked.Read(d.disk, d.path(id, n)); return err })
	if err == nil && (idOf(content) != id || len(content) < s2.MinDictSize || len(content) > s2.MaxDictSize) {
		err = fmt.Errorf("%w: %s has the content of another file", engine.ErrCorrupt, d.path(id, n))
	}
	return content, err
}

func (d *dictionaries) publish(content []byte) {
	content = append(make([]byte, 0, len(content)+16), content...) // S2 copies a slice that has less spare capacity
	byID := maps.Clone(d.all())
	byID[idOf(content)] = dictionary{content, s2.MakeDict(content, nil)}
	d.byID.Store(&byID)
}

// save makes a dictionary durable and available to readers.
func (d *dictionaries) save(content []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for n := range dictionaryCopies {
		if err := checked.Write(d.disk, d.path(idOf(content), n), slices.Clip(content)); err != nil {
			return err
		}
	}
	d.publish(content)
	return nil
}

// heal reads all copies, and writes the corrupt and missing ones again from memory.
func (d *dictionaries) heal() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, dict := range d.all() {
		for n := range dictionaryCopies {
			_, err := d.read(id, n)
			if errors.Is(err, engine.ErrCorrupt) {
				err = checked.Write(d.disk, d.path(id, n), slices.Clip(dict.content))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// retain removes all dictionaries except those that the segments use and those that are still used for encoding.
func (d *dictionaries) retain(segments []Info, encoding []dictionaryID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	used := map[dictionaryID]bool{}
	for _, id := range encoding {
		used[id] = true
	}
	for _, info := range segments {
		for _, id := range info.Dictionaries {
			used[id] = true
		}
	}
	byID := maps.Clone(d.all())
	maps.DeleteFunc(byID, func(id dictionaryID, _ dictionary) bool { return !used[id] })
	d.byID.Store(&byID)
	names, err := d.disk.List(d.dir)
	for _, name := range names {
		if id := idInName(name); id != 0 && !used[id] {
			err = errors.Join(err, d.disk.Remove(d.disk.PathJoin(d.dir, name)))
		}
	}
	return err
}

// DictionaryBytes returns the disk space of the compression dictionaries.
func (l *Log) DictionaryBytes() (bytes int64) {
	for _, dict := range l.dictionaries.all() {
		bytes += dictionaryCopies * int64(len(dict.content))
	}
	return bytes
}
