package stored

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/quartet-kv/quartet/services/datadir"
	"github.com/quartet-kv/quartet/stored/internal/dirlock"
	"github.com/quartet-kv/quartet/stored/internal/diskspace"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/fill"
	"github.com/quartet-kv/quartet/stored/internal/longkey"
)

// errNoRoom is returned for a state that the disk cannot hold.
var errNoRoom = errors.New("the disk is too small for the store")

// home is the data directory:
//
//	<engine>            what the store has; the engine's own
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
}

const (
	fillingSuffix   = ".filling"
	restoringSuffix = ".restoring"
	asideSuffix     = ".aside"
	fencedSuffix    = ".fenced"

	temporaryPrefix = "temporary-"
)

// DirLayout describes the files in the data directory of a store.
func DirLayout() datadir.Layout {
	l := datadir.Layout{Scratch: []string{temporaryPrefix + "*"}}
	for _, name := range []string{EngineBadger, EnginePebble} {
		l.State = append(l.State, name, name+fillingSuffix, name+asideSuffix, name+fencedSuffix, name+indexSuffix)
		l.Scratch = append(l.Scratch, name+fencedSuffix+".new", name+indexSuffix+".new")
	}
	return l
}

func (h home) dir(suffix string) string {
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
	if _, err := os.Stat(h.dir("")); err != nil {
		return fmt.Errorf("%w: give the store's own directory as --data-dir, such as default.etcd/store, and name its engine", err)
	}
	return nil
}

// open returns the engine on what the store has.
func (h home) open() (engine.Engine, error) {
	if h.config.Engine == EngineMemory {
		return longkey.New(memory.New()), nil
	}
	if err := h.sweep(); err != nil {
		return nil, err
	}
	if err := h.refuseOther(); err != nil {
		return nil, err
	}
	e, err := h.openDir(h.dir(""))
	if err != nil || e.Synced().Log.IsZero() {
		return e, err
	}
	if err := os.RemoveAll(h.dir(asideSuffix)); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// refuseOther refuses to begin an empty store beside one of another engine: whoever
// changed the engine means to keep the state.
func (h home) refuseOther() error {
	if _, err := os.Stat(h.dir("")); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, other := range []string{EngineBadger, EnginePebble} {
		if _, err := os.Stat(filepath.Join(h.config.DataDir, other)); err == nil {
			return fmt.Errorf("%s holds a store of engine %s: convert it (quartet store convert), or start it with --engine=%[2]s", h.config.DataDir, other)
		}
	}
	return nil
}

func (h home) openDir(dir string) (engine.Engine, error) {
	small := h.config.EngineProfile == ProfileSmall
	if h.config.Engine == EnginePebble {
		profile := pebble.DefaultConfig()
		if small {
			profile = pebble.SmallConfig()
		}
		return longKeys(pebble.Open(dir, profile, h.log))
	}
	profile := badger.DefaultConfig()
	if small {
		profile = badger.SmallConfig()
	}
	return longKeys(badger.Open(dir, profile, h.log))
}

func longKeys[E engine.Engine](e E, err error) (engine.Engine, error) {
	if err != nil {
		return nil, err
	}
	return longkey.New(e), nil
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

// putAside makes the store empty. The engine must be closed.
func (h home) putAside() error {
	if h.config.Engine == EngineMemory {
		return nil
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

// load returns the engine with the state of another store in place of its own.
func (h home) load(c *fill.Copy) (engine.Engine, error) {
	if h.config.Engine == EngineMemory {
		e := longkey.New(memory.New())
		if err := engine.Load(e, c.Position, c.Rows); err != nil {
			return nil, errors.Join(err, e.Close())
		}
		return e, nil
	}
	if err := h.makeRoom(c.Bytes); err != nil {
		return nil, err
	}
	filling := h.dir(fillingSuffix)
	e, err := h.openDir(filling)
	if err != nil {
		return nil, err
	}
	err = errors.Join(engine.Load(e, c.Position, c.Rows), e.Close())
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(filling))
	}
	if err := os.Rename(filling, h.dir("")); err != nil {
		return nil, err
	}
	if err := syncDir(h.config.DataDir); err != nil {
		return nil, err
	}
	return h.open()
}

// makeRoom removes what the store had and finds whether the disk can hold the
// new state.
func (h home) makeRoom(bytes int64) error {
	// The rename comes first, because a start would take a partly removed engine for a corrupt one.
	if err := h.putAside(); err != nil {
		return err
	}
	for _, suffix := range []string{fillingSuffix, asideSuffix} {
		if err := os.RemoveAll(h.dir(suffix)); err != nil {
			return err
		}
	}
	free, err := diskspace.Free(h.config.DataDir)
	if err != nil {
		return fmt.Errorf("free space of %s: %w", h.config.DataDir, err)
	}
	// Tables are written once, with some room for what is applied next.
	if need := bytes + bytes/8; free < need {
		return fmt.Errorf("%w: %s has %d MB free, the state takes %d MB", errNoRoom, h.config.DataDir, free>>20, need>>20)
	}
	return nil
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
