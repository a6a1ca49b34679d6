package datadir

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	dirlayout "github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// The engines that can hold the index.
const (
	EngineBadger = "badger"
	EnginePebble = "pebble"
	EngineMemory = "memory"
)

// Dir is the data directory of one store. Its fields are the options, and the caller must not change them
// after it has opened a store.
type Dir struct {
	// DataDir is the path of the directory. The memory engine does not use it.
	DataDir string
	Engine  string
	// EngineOptions are the engine's own options.
	EngineOptions map[string]string
	// SmallProfile selects the engine's small buffers.
	SmallProfile bool
	// BufferBytes and LookupBytes limit the row store's write buffer and lookup tables.
	BufferBytes, LookupBytes int64
	// ReserveBytes is the disk space that must remain free during a state transfer or a conversion.
	ReserveBytes int64
	Log          *slog.Logger
	// FS holds DataDir; nil is the operating system's file system.
	FS filesys.FS
	// SegmentBytes is the size of a segment; 0 selects the default.
	SegmentBytes int64
	// Memory holds the files of a store with the memory engine.
	Memory *vfs.MemFS
	// Guard, if set, is called before a file other than the index is created, renamed or removed. An error prevents that.
	Guard func() error
	// WrapIndex, if set, lets tests put their own engine around the index.
	WrapIndex func(engine.Engine) engine.Engine
	// FreeSpace, if set, lets tests simulate a disk that is nearly full.
	FreeSpace func(dir string) (int64, error)
}

const (
	fillingSuffix   = ".filling"
	restoringSuffix = ".restoring"
	convertedSuffix = ".converted"
	format1Suffix   = ".format1"
	asideSuffix     = ".aside"
	keptSuffix      = ".kept-"
	fencedSuffix    = ".fenced"
	repairsSuffix   = ".repairs"
	indexSuffix     = ".index"

	temporaryPrefix = "temporary-"
)

// Layout describes the files in the data directory of a store.
func Layout() dirlayout.Layout { return layoutOf(DurableEngines()) }

func layoutOf(engines []string) dirlayout.Layout {
	l := dirlayout.Layout{Scratch: []string{temporaryPrefix + "*"}}
	for _, name := range engines {
		l.State = append(l.State, name, name+fillingSuffix, name+convertedSuffix, name+format1Suffix, name+asideSuffix, name+keptSuffix+"*", name+fencedSuffix, name+indexSuffix)
		l.Scratch = append(l.Scratch, name+fencedSuffix+durable.TempSuffix, name+indexSuffix+durable.TempSuffix, name+repairsSuffix+"*")
	}
	return l
}

// StorePath returns the directory that holds the segments and the index.
func (d *Dir) StorePath() string { return d.path("") }

func (d *Dir) path(suffix string) string {
	if d.Engine == EngineMemory {
		return "/" + EngineMemory + suffix
	}
	return filepath.Join(d.DataDir, d.Engine+suffix)
}

// fs returns the file system of the segments.
func (d *Dir) fs() vfs.FS {
	if d.Engine == EngineMemory {
		return d.Memory
	}
	return d.disk()
}

// disk returns the file system of DataDir.
func (d *Dir) disk() filesys.FS {
	if d.Guard != nil {
		return filesys.Guard(filesys.OrOS(d.FS), d.Guard)
	}
	return filesys.OrOS(d.FS)
}

// Lock keeps other stores and tools out of the data directory until release is called. The engine's
// lock is not enough, because no engine is open during a state transfer or while the store is fenced.
func (d *Dir) Lock() (release func(), err error) {
	held, err := durable.Lock(d.DataDir)
	if err != nil {
		return nil, err
	}
	return func() { _ = durable.Release(held) }, nil
}

// Create creates the data directory if necessary, and locks it. It refuses a directory that holds
// other data.
func (d *Dir) Create() (release func(), err error) {
	if d.Engine == EngineMemory {
		return func() {}, nil
	}
	if err := layoutOf(append(DurableEngines(), d.Engine)).Check(d.DataDir); err != nil {
		return nil, dirlayout.AdviseRestore(err, "store", "--engine", d.Engine)
	}
	if err := d.disk().MkdirAll(d.DataDir, 0o700); err != nil {
		return nil, err
	}
	return d.Lock()
}

// Find returns an error unless the directory holds a store of the engine. It completes an interrupted conversion
// or swap. Offline tools call it, because they must not create an empty store.
func (d *Dir) Find() error {
	if err := d.finishUpgrade(); err != nil {
		return err
	}
	if _, err := d.disk().Stat(d.path("")); err != nil {
		return cmp.Or(d.refuseOther(), fmt.Errorf("%w: set --data-dir to the store's directory, such as default.etcd/store", err))
	}
	return d.finishSwap()
}

// Removed reports whether the files of a store that was open are gone.
func (d *Dir) Removed() bool { return !rowstore.Exists(d.fs(), d.path("")) }

// MkdirTemp creates a temporary directory on the store's disk. The next start removes it.
func (d *Dir) MkdirTemp() (string, error) {
	if d.Engine == EngineMemory {
		return os.MkdirTemp("", "stored-")
	}
	return filesys.MkdirTemp(d.disk(), d.DataDir, temporaryPrefix)
}

// sweep removes what an earlier process left half done.
func (d *Dir) sweep() error {
	left, err := filesys.Match(d.disk(), d.DataDir, temporaryPrefix+"*")
	if err != nil {
		return err
	}
	for _, dir := range append(left, d.path(fillingSuffix)) {
		if err := d.disk().RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

func (d *Dir) rename(fromSuffix, toSuffix string) error {
	return durable.RenameIn(d.fs(), d.path(fromSuffix), d.path(toSuffix))
}
