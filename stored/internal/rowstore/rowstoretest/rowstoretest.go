// Package rowstoretest opens row stores for tests, and simulates crashes of them.
package rowstoretest

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Disk holds the files of one store across restarts. The store is closed when the test ends.
type Disk struct {
	// Config has small sizes, so that a few rows split blocks and seal segments. A test may change
	// the sizes or wrap OpenIndex before it calls Open.
	Config rowstore.Config

	index   *memory.Disk // used only by the memory engine
	store   *rowstore.Store
	crashed bool
}

// Memory returns an empty Disk in memory, with the memory engine.
func Memory(t testing.TB) *Disk {
	d := newDisk(t, vfs.NewCrashableMem(), "/")
	d.Config.OpenIndex = func(string, func(error)) (engine.Engine, error) { return d.index.Open() }
	return d
}

// Pebble returns an empty Disk in memory, with Pebble on the same file system.
func Pebble(t testing.TB) *Disk {
	d := newDisk(t, vfs.NewCrashableMem(), "/")
	d.Config.OpenIndex = func(dir string, fail func(error)) (engine.Engine, error) {
		c := pebble.SmallConfig()
		c.FS, c.Fail = d.Config.FS, fail
		return pebble.Open(dir, c, slog.New(slog.DiscardHandler))
	}
	return d
}

// Badger returns an empty Disk in a temporary directory, with Badger.
func Badger(t testing.TB) *Disk {
	d := newDisk(t, filesys.OS(), t.TempDir())
	d.Config.OpenIndex = func(dir string, fail func(error)) (engine.Engine, error) {
		return badger.Open(dir, badger.SmallConfig(), slog.New(slog.DiscardHandler))
	}
	return d
}

func newDisk(t testing.TB, fs vfs.FS, parent string) *Disk {
	t.Helper()
	d := &Disk{index: memory.NewDisk(), Config: rowstore.Config{
		FS: fs, Dir: fs.PathJoin(parent, "store"), BlockRows: 4, SegmentBytes: 8 << 10, BufferBytes: 4 << 10,
	}}
	must(t, rowstore.Create(fs, d.Config.Dir))
	must(t, durable.SyncDirIn(fs, parent))
	t.Cleanup(func() { d.Close(t) })
	return d
}

// WithDefaultSizes selects the sizes of a real store, and returns d.
func (d *Disk) WithDefaultSizes() *Disk {
	d.Config.BlockRows, d.Config.SegmentBytes, d.Config.BufferBytes = 0, 0, 0
	return d
}

// WrapIndex makes later calls of Open use the engine through wrap.
func (d *Disk) WrapIndex(wrap func(engine.Engine) engine.Engine) {
	open := d.Config.OpenIndex
	d.Config.OpenIndex = func(dir string, fail func(error)) (engine.Engine, error) {
		e, err := open(dir, fail)
		if err != nil {
			return nil, err
		}
		return wrap(e), nil
	}
}

// Open closes the previous store, and returns a new one at the last checkpoint.
func (d *Disk) Open(t testing.TB) *rowstore.Store {
	t.Helper()
	d.Close(t)
	var err error
	if d.store, err = rowstore.Open(d.Config); errors.Is(err, rowstore.ErrSpilled) {
		d.DropIndex(t)
		d.store, err = rowstore.Open(d.Config)
	}
	must(t, err)
	must(t, d.store.Replay(func(_, _ int64) error { return nil }))
	return d.store
}

// Close closes the store, if one is open.
func (d *Disk) Close(t testing.TB) {
	t.Helper()
	if d.store == nil {
		return
	}
	store, crashed := d.store, d.crashed
	d.store, d.crashed = nil, false
	if err := store.Close(); !crashed {
		must(t, err)
	}
}

// Crash makes the open store fail. In memory it is a power cut, which keeps the given percentage of
// the unsynced writes. In a real directory all writes stay, but the store saves nothing more.
func (d *Disk) Crash(keepPercent int, r *rand.Rand) {
	if fs, ok := d.Config.FS.(*vfs.MemFS); ok {
		d.Config.FS = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: keepPercent, RNG: r})
	}
	d.index.PowerCut(func(engine.Row) bool { return r.IntN(100) < keepPercent })
	d.crashed = true
	_ = d.store.Report(engine.ErrPoisoned) // it returns its argument
}

// DropIndex closes the store and removes its index, so that the next Open rebuilds the index.
func (d *Disk) DropIndex(t testing.TB) {
	t.Helper()
	d.Close(t)
	must(t, rowstore.DropIndex(d.Config.FS, d.Config.Dir))
	d.index = memory.NewDisk()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
