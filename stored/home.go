package stored

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored/internal/dirlock"
	"github.com/quartet-kv/quartet/stored/internal/diskspace"
	"github.com/quartet-kv/quartet/stored/internal/durable"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// errNoRoom is returned for a state that the disk cannot hold.
var errNoRoom = errors.New("the disk is too small for the store")

// home is the data directory:
//
//	<engine>            the segments and the index; see package rowstore
//	<engine>.converted  the verified result of a conversion from format 1; see upgrade.go
//	<engine>.format1    the store before that conversion, until the result has been opened
//	<engine>.filling    another store's state on its way here. It takes its place
//	                    when it is complete and durable; a start removes it.
//	<engine>.restoring  a snapshot that is being restored. DirLayout does not list it, so
//	                    a store refuses to start empty after an interrupted restore.
//	<engine>.aside      what the log refused, until there is a replacement
//	<engine>.fenced     why the store must not be believed
//	<engine>.index      how many keys lie where; see saveIndex
type home struct {
	config *Config
	log    *slog.Logger
	// memory holds the files of a store with the memory engine.
	memory *vfs.MemFS
	// wrapIndex lets tests put their own engine around the index.
	wrapIndex func(engine.Engine) engine.Engine
}

const (
	fillingSuffix   = ".filling"
	restoringSuffix = ".restoring"
	convertedSuffix = ".converted"
	format1Suffix   = ".format1"
	asideSuffix     = ".aside"
	fencedSuffix    = ".fenced"

	temporaryPrefix = "temporary-"
)

// DirLayout describes the files in the data directory of a store.
func DirLayout() datadir.Layout {
	l := datadir.Layout{Scratch: []string{temporaryPrefix + "*"}}
	for _, name := range []string{EngineBadger, EnginePebble} {
		l.State = append(l.State, name, name+fillingSuffix, name+convertedSuffix, name+format1Suffix, name+asideSuffix, name+fencedSuffix, name+indexSuffix)
		l.Scratch = append(l.Scratch, name+fencedSuffix+".new", name+indexSuffix+".new")
	}
	return l
}

func (h home) dir(suffix string) string {
	if h.config.Engine == EngineMemory {
		return "/" + EngineMemory + suffix
	}
	return filepath.Join(h.config.DataDir, h.config.Engine+suffix)
}

// hold keeps every other store and tool out of the data directory until release is
// called. An engine's own lock is not enough: none is open while the store is filled
// or fenced.
func (h home) hold() (release func(), err error) {
	held, err := dirlock.Lock(h.config.DataDir)
	if err != nil {
		return nil, err
	}
	return func() { held.Close() }, nil
}

// create is hold for a data directory that may not be there yet.
func (h home) create() (release func(), err error) {
	if h.config.Engine == EngineMemory {
		return func() {}, nil
	}
	if err := DirLayout().Check(h.config.DataDir); err != nil {
		return nil, datadir.AdviseRestore(err, "store", "--engine", h.config.Engine)
	}
	if err := os.MkdirAll(h.config.DataDir, 0o700); err != nil {
		return nil, err
	}
	return h.hold()
}

// find is for tools, which make no store where there is none.
func (h home) find() error {
	if err := h.finishUpgrade(); err != nil {
		return err
	}
	if _, err := os.Stat(h.dir("")); err != nil {
		return fmt.Errorf("%w: give the store's own directory as --data-dir, such as default.etcd/store, and name its engine", err)
	}
	return nil
}

func (h home) fs() vfs.FS {
	if h.config.Engine == EngineMemory {
		return h.memory
	}
	return vfs.Default
}

// prepare removes what an earlier process left half done, and creates an empty store if there is none.
func (h home) prepare() error {
	if h.config.Engine != EngineMemory {
		if err := h.finishUpgrade(); err != nil {
			return err
		}
		if err := h.sweep(); err != nil {
			return err
		}
		if err := h.refuseOther(); err != nil {
			return err
		}
	}
	if _, err := h.fs().Stat(h.dir("")); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := h.createRows(h.dir(fillingSuffix)); err != nil {
		return err
	}
	return h.rename(fillingSuffix, "")
}

// open returns the store's rows, which must not have data format 1.
func (h home) open(proceed proceedFunc) (*rowstore.Store, error) {
	if err := h.prepare(); err != nil {
		return nil, err
	}
	rows, err := h.openReplayed(h.dir(""), proceed)
	if err != nil {
		return nil, err
	}
	return rows, h.removeAside(rows)
}

// removeAside removes the previous store once rows replace it. After an error, rows are closed.
func (h home) removeAside(rows *rowstore.Store) error {
	err := h.fs().RemoveAll(h.dir(format1Suffix))
	if err == nil && rows.Synced() != (engine.Position{}) {
		err = h.fs().RemoveAll(h.dir(asideSuffix))
	}
	if err != nil {
		return errors.Join(err, rows.Close())
	}
	return nil
}

func (h home) rename(fromSuffix, toSuffix string) error {
	if err := h.fs().Rename(h.dir(fromSuffix), h.dir(toSuffix)); err != nil {
		return err
	}
	return durable.SyncDir(h.fs(), filepath.Dir(h.dir("")))
}

// refuseOther refuses to begin an empty store beside one of another engine: whoever
// changed the engine means to keep the state.
func (h home) refuseOther() error {
	if _, err := os.Stat(h.dir("")); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, other := range []string{EngineBadger, EnginePebble} {
		_, whole := os.Stat(filepath.Join(h.config.DataDir, other))
		_, converted := os.Stat(filepath.Join(h.config.DataDir, other+convertedSuffix))
		if whole == nil || converted == nil {
			return fmt.Errorf("%s holds a store of engine %s: convert it (quartet store convert), or start it with --engine=%[2]s", h.config.DataDir, other)
		}
	}
	return nil
}

// createRows makes an empty store in dir, in place of whatever is there.
func (h home) createRows(dir string) error {
	if err := h.fs().RemoveAll(dir); err != nil {
		return err
	}
	if err := h.fs().MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if h.config.Engine != EngineMemory {
		if err := keepOutFormat1(dir); err != nil {
			return err
		}
	}
	return rowstore.Create(h.fs(), dir)
}

// openRows opens the store in dir. The caller must replay it.
func (h home) openRows(dir string) (*rowstore.Store, error) {
	shares := h.config.shares()
	return rowstore.Open(rowstore.Config{
		FS: h.fs(), Dir: dir, BufferBytes: shares.writeBuffer, LookupBytes: shares.lookup,
		OpenIndex: func(dir string) (engine.Engine, error) {
			e, err := h.openEngine(dir)
			if err == nil && h.wrapIndex != nil {
				e = h.wrapIndex(e)
			}
			return e, err
		},
	})
}

// openReplayed opens the store in dir for use.
func (h home) openReplayed(dir string, proceed proceedFunc) (*rowstore.Store, error) {
	rows, err := h.openRows(dir)
	if err != nil {
		return nil, err
	}
	if err := rows.Replay(func(done, total int64) error { return proceed(stepRebuild, done, total) }); err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return rows, nil
}

// quietly is the proceedFunc of work that is neither reported nor stopped.
func quietly(string, int64, int64) error { return nil }

func (h home) dropIndex() error { return rowstore.DropIndex(h.fs(), h.dir("")) }

func (h home) openEngine(dir string) (engine.Engine, error) {
	small := h.config.EngineProfile == ProfileSmall
	switch h.config.Engine {
	case EngineMemory:
		return memory.New(), nil
	case EnginePebble:
		profile := pebble.DefaultConfig()
		if small {
			profile = pebble.SmallConfig()
		}
		return pebble.Open(dir, profile, h.log)
	}
	profile := badger.DefaultConfig()
	if small {
		profile = badger.SmallConfig()
	}
	e, err := badger.Open(dir, profile, h.log)
	if err != nil {
		return nil, err
	}
	return e, nil
}

// fenceNote is what a fenced store remembers over restarts.
type fenceNote struct {
	Reason string
	// Raised is the index at which the alarm was raised; 0 if it was not yet.
	Raised uint64
}

func (h home) fence(n fenceNote) error {
	if h.config.Engine == EngineMemory {
		return nil
	}
	raw, err := json.Marshal(n)
	if err != nil {
		return err
	}
	path := h.dir(fencedSuffix)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(raw)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".new", path); err != nil {
		return err
	}
	return syncDir(h.config.DataDir)
}

// fenced is what an earlier process noted, nil if the store was not fenced.
func (h home) fenced() (*fenceNote, error) {
	if h.config.Engine == EngineMemory {
		return nil, nil
	}
	raw, err := os.ReadFile(h.dir(fencedSuffix))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	n := &fenceNote{}
	if err := json.Unmarshal(raw, n); err != nil {
		return nil, fmt.Errorf("%s: %w", h.dir(fencedSuffix), err)
	}
	return n, nil
}

// refuseFenced is for tools that would pass on the store's data.
func (h home) refuseFenced() error {
	note, err := h.fenced()
	if note != nil {
		return fmt.Errorf("%s must not be believed, take another member's: %s", h.config.DataDir, note.Reason)
	}
	return err
}

// unfence forgets the fence. The store must be empty.
func (h home) unfence() error {
	if h.config.Engine == EngineMemory {
		return nil
	}
	if err := os.Remove(h.dir(fencedSuffix)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return syncDir(h.config.DataDir)
}

// temporary makes a directory on the store's disk. A start removes those that are
// left.
func (h home) temporary() (string, error) {
	if h.config.Engine == EngineMemory {
		return os.MkdirTemp("", "stored-")
	}
	return os.MkdirTemp(h.config.DataDir, temporaryPrefix)
}

// sweep removes what an earlier process left half done.
func (h home) sweep() error {
	left, err := filepath.Glob(filepath.Join(h.config.DataDir, temporaryPrefix+"*"))
	if err != nil {
		return err
	}
	for _, dir := range append(left, h.dir(fillingSuffix)) {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

// putAside makes the store empty. Its rows must be closed.
func (h home) putAside() error {
	if h.config.Engine == EngineMemory {
		return h.memory.RemoveAll(h.dir(""))
	}
	if err := os.RemoveAll(h.dir(asideSuffix)); err != nil {
		return err
	}
	err := os.Rename(h.dir(""), h.dir(asideSuffix))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return syncDir(h.config.DataDir)
}

// load replaces the store with the state of another one, and opens it.
func (h home) load(c *transfer.Copy, proceed func(done, total int64) error) (*rowstore.Store, error) {
	if err := h.makeRoom(loadBytes(c.Bytes)); err != nil {
		return nil, err
	}
	if err := h.loadFilling(c.Position, c.Rows, proceed); err != nil {
		return nil, errors.Join(err, h.fs().RemoveAll(h.dir(fillingSuffix)))
	}
	if err := h.rename(fillingSuffix, ""); err != nil {
		return nil, err
	}
	if h.config.Engine == EngineMemory { // its index has not survived Close
		if err := h.dropIndex(); err != nil {
			return nil, err
		}
	}
	return h.open(quietly)
}

// loadBytes is the disk space that loadFilling needs for rows of the given size: the temporary file
// of the sort, the segments, and the index.
func loadBytes(rowBytes int64) int64 { return 2*rowBytes + rowBytes/2 }

// loadFilling writes a state to <engine>.filling.
func (h home) loadFilling(pos engine.Position, from engine.Rows, proceed func(done, total int64) error) (err error) {
	temporary, err := h.temporary()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temporary)) }()
	rows, err := h.createAndOpen(h.dir(fillingSuffix))
	if err != nil {
		return err
	}
	return errors.Join(rows.Load(pos, from, temporary, proceed), rows.Close())
}

func (h home) createAndOpen(dir string) (*rowstore.Store, error) {
	if err := h.createRows(dir); err != nil {
		return nil, err
	}
	return h.openReplayed(dir, quietly)
}

// makeRoom removes what the store had and finds whether the disk can hold the
// new state.
func (h home) makeRoom(bytes int64) error {
	// The rename comes first, because a start would take a partly removed store for a corrupt one.
	if err := h.putAside(); err != nil || h.config.Engine == EngineMemory {
		return err
	}
	for _, suffix := range []string{fillingSuffix, asideSuffix} {
		if err := os.RemoveAll(h.dir(suffix)); err != nil {
			return err
		}
	}
	return h.checkRoom(bytes)
}

// checkRoom returns errNoRoom unless the disk has that many bytes free.
func (h home) checkRoom(bytes int64) error {
	if h.config.Engine == EngineMemory {
		return nil
	}
	free, err := diskspace.Free(h.config.DataDir)
	if err != nil {
		return fmt.Errorf("free space of %s: %w", h.config.DataDir, err)
	}
	if free < bytes {
		return fmt.Errorf("%w: %s has %d MiB free and needs %d MiB", errNoRoom, h.config.DataDir, free>>20, bytes>>20+1)
	}
	return nil
}

func ignoreNotExist(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func syncDir(dir string) error { return durable.SyncDir(vfs.Default, dir) }
