package simulation

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	// sectorBytes is the unit in which a power cut keeps or drops data.
	sectorBytes = 512
	dataName    = "data"
	// walName is --wal-dir, and logDirName the directory of the Raft log in it or in the data directory.
	walName, logDirName = "wal", "consensus"
	// ownerName is the file in both directories that ties the log in --wal-dir to its data directory.
	ownerName = "consensus.owner"
	// trashName holds the removed files that a power cut can bring back.
	trashName = "trash"
)

// volume is a real directory, with a record of the changes that have not been synced. Nothing in it is really synced.
//
// A killed process cannot be stopped at once, because it consists of goroutines. It therefore keeps its volume, and the
// machine continues with a clone.
type volume struct {
	root string

	mu sync.Mutex
	// unsynced and journal use paths relative to root.
	unsynced map[string]*unsynced
	// journal lists the changes of directories since the last sync of any directory. As on ext4, a power cut keeps a
	// prefix of the list.
	journal []change
}

// unsynced holds what is needed to return a file to its last sync.
type unsynced struct {
	size    int64
	sectors map[int64][]byte // the earlier content, by offset
	failed  map[int64]bool   // the sectors whose sync has failed
}

// change moves a file or a directory, or creates one if from is empty. replaced is where the former target went.
type change struct{ from, to, replaced string }

func newVolume(parent string) *volume {
	v := &volume{root: must(os.MkdirTemp(parent, "volume-")), unsynced: map[string]*unsynced{}}
	check(errors.Join(os.Mkdir(v.data(), 0o700), os.Mkdir(v.path(trashName), 0o700)))
	return v
}

// data returns the member's data directory.
func (v *volume) data() string { return v.path(dataName) }

func (v *volume) path(relative string) string { return filepath.Join(v.root, relative) }

// relative returns a path relative to the root. It follows the link to a log in --wal-dir, so that a file has one name.
func (v *volume) relative(path string) string {
	path = strings.TrimPrefix(path, v.root+"/")
	link := filepath.Join(dataName, logDirName)
	rest, inLog := strings.CutPrefix(path, link+"/")
	if inLog && isLink(v.path(link)) {
		return filepath.Join(walName, logDirName, rest)
	}
	return path
}

// directories returns the paths that hold a part of a member's data: "consensus", "store", or "" for both.
func (v *volume) directories(part string) []string {
	inData := filepath.Join(v.data(), part)
	switch part {
	case "store":
		return []string{inData}
	case "consensus":
		return []string{inData, filepath.Join(v.data(), ownerName), v.path(walName)}
	}
	return []string{inData, v.path(walName)}
}

func (v *volume) discard() { _ = os.RemoveAll(v.root) } // a killed process may still create files

// clone returns a copy in which the same changes are unsynced. Badger changes its files without the lock, so the copy is
// repeated until it shows one moment, as a kill does.
func (v *volume) clone() *volume {
	v.mu.Lock()
	defer v.mu.Unlock()
	var c *volume
	for {
		before := indexFiles(v.root)
		c = newVolume(filepath.Dir(v.root))
		copyTree(v.root, c.root)
		if maps.Equal(before, indexFiles(v.root)) {
			break
		}
		c.discard()
	}
	c.journal = slices.Clone(v.journal)
	for path, u := range v.unsynced {
		c.unsynced[path] = &unsynced{u.size, maps.Clone(u.sectors), maps.Clone(u.failed)}
	}
	return c
}

// cutPower drops all unsynced changes, or a random part of them. No process may use the volume.
func (v *volume) cutPower() {
	all := rand.IntN(2) == 0
	drop := func() bool { return all || rand.IntN(2) == 0 }
	for path, u := range v.unsynced {
		f, err := os.OpenFile(v.path(path), os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		check(err)
		size := must(f.Stat()).Size()
		if drop() {
			size = u.size
		}
		for offset, old := range u.sectors {
			if drop() {
				must(f.WriteAt(old, offset))
			}
		}
		check(errors.Join(f.Truncate(size), f.Close()))
	}
	kept := 0
	if !all {
		kept = rand.IntN(len(v.journal) + 1)
	}
	for _, c := range slices.Backward(v.journal[kept:]) {
		v.undo(c)
	}
	v.syncAll()
}

// undo reverts the last change of the journal that is still in effect. Badger bypasses the journal, so it may have
// removed the target or created the source again. Such a creation is later than the change, and is lost with it.
func (v *volume) undo(c change) {
	if c.from == "" {
		check(os.RemoveAll(v.path(c.to)))
		return
	}
	check(os.RemoveAll(v.path(c.from)))
	check(ignoreMissing(os.Rename(v.path(c.to), v.path(c.from))))
	if c.replaced != "" {
		check(ignoreMissing(os.Rename(v.path(c.replaced), v.path(c.to))))
	}
}

// syncAll makes all changes durable.
func (v *volume) syncAll() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.commitLocked()
	clear(v.unsynced)
}

// commitLocked makes the changes of all directories durable.
func (v *volume) commitLocked() {
	for _, c := range v.journal {
		for _, path := range []string{c.to, c.replaced} {
			if strings.HasPrefix(path, trashName) {
				_ = os.RemoveAll(v.path(path)) // what remains goes with the volume
				v.renameUnsyncedLocked(path, "")
			}
		}
	}
	v.journal = nil
}

// moveLocked renames a file or a directory, and records that. An empty target is the trash.
func (v *volume) moveLocked(from, to string) error {
	c := change{from: from, to: to}
	if _, err := os.Lstat(v.path(from)); err != nil {
		return err
	}
	if to == "" {
		c.to = trashPath()
	} else if info, err := os.Lstat(v.path(to)); err == nil && !info.IsDir() {
		c.replaced = trashPath()
		check(os.Link(v.path(to), v.path(c.replaced))) // a reader must not find the target missing
		v.renameUnsyncedLocked(to, c.replaced)
	}
	if err := os.Rename(v.path(from), v.path(c.to)); err != nil {
		return err
	}
	v.renameUnsyncedLocked(from, c.to)
	v.journal = append(v.journal, c)
	return nil
}

// renameUnsyncedLocked moves the records of a file or a directory. It forgets them if to is empty.
func (v *volume) renameUnsyncedLocked(from, to string) {
	for _, path := range slices.Collect(maps.Keys(v.unsynced)) {
		if rest, ok := cutPath(path, from); ok {
			if to != "" {
				v.unsynced[to+rest] = v.unsynced[path]
			}
			delete(v.unsynced, path)
		}
	}
}

// cutPath reports whether path is parent or lies below it, and returns the rest of path.
func cutPath(path, parent string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path, parent)
	return rest, ok && (rest == "" || rest[0] == '/')
}

func trashPath() string { return filepath.Join(trashName, strconv.FormatUint(rand.Uint64(), 16)) }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
