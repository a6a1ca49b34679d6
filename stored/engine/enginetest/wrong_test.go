package enginetest_test

import (
	"bytes"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
)

// query holds the arguments of a Scan.
type query struct {
	lower, upper []byte
	at           engine.Stamp
	each         func(engine.Row) bool
}

// wrong is a correct engine, whose methods a bug replaces.
type wrong struct {
	base    engine.Engine
	config  engine.Config
	openErr error // the result of Open

	write   func([]engine.Row) error
	scan    func(query) error
	purge   func([]engine.Version) error
	sync    func(uint64) error
	synced  func() uint64
	size    func() int64
	reclaim func() error
	close   func() error

	scans atomic.Int64 // the number of calls of Scan that have returned
}

func (w *wrong) Write(rows []engine.Row) error         { return w.write(rows) }
func (w *wrong) Purge(versions []engine.Version) error { return w.purge(versions) }
func (w *wrong) Sync(mark uint64) error                { return w.sync(mark) }
func (w *wrong) Synced() uint64                        { return w.synced() }
func (w *wrong) Size() int64                           { return w.size() }
func (w *wrong) Reclaim() error                        { return w.reclaim() }
func (w *wrong) Close() error                          { return w.close() }

func (w *wrong) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	defer w.scans.Add(1)
	return w.scan(query{lower, upper, at, each})
}

// use makes all methods those of a correct engine.
func (w *wrong) use(e engine.Engine) {
	w.base = e
	w.write, w.purge = e.Write, e.Purge
	w.sync, w.synced = e.Sync, e.Synced
	w.size, w.close = e.Size, e.Close
	w.scan = w.baseScan
	w.reclaim = func() error { return nil }
}

func (w *wrong) baseScan(q query) error { return w.base.Scan(q.lower, q.upper, q.at, q.each) }

// rowsOf returns the rows at or below a version, newest first.
func rowsOf(e engine.Engine, v engine.Version) (rows []engine.Row) {
	must(e.Scan(v.Key, successor(v.Key), v.Stamp, func(r engine.Row) bool {
		rows = append(rows, clone(r))
		return true
	}))
	return rows
}

// awaitScans returns after the given number of calls of Scan have returned. It stands for a slow disk, and makes a bug
// that needs a concurrent Scan independent of the scheduler.
func (w *wrong) awaitScans(n int64) {
	for end := w.scans.Load() + n; w.scans.Load() < end; {
		runtime.Gosched()
	}
}

func successor(key []byte) []byte { return append(slices.Clip(key), 0) }

func clone(r engine.Row) engine.Row {
	return engine.Row{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp}
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// volatileDisks opens engines in memory, by their directories.
type volatileDisks struct{ sync.Map }

// volatile loses its unsynced changes in Close.
type volatile struct {
	engine.Engine
	disk *memory.Disk
}

func (d *volatileDisks) open(c engine.Config) (engine.Engine, error) {
	found, _ := d.LoadOrStore(c.Dir, memory.NewDisk())
	disk := found.(*memory.Disk)
	e, err := disk.Open()
	return volatile{e, disk}, err
}

func (v volatile) Close() error {
	v.disk.PowerCut(func(engine.Row) bool { return false })
	return nil
}

// plantedDriver returns an engine with one bug. It is based on Pebble if it needs files, and otherwise on memory.
func plantedDriver(bug string, needsFiles bool) engine.Driver {
	open := new(volatileDisks).open
	if needsFiles {
		open = pebble.Driver(nil).Open
	}
	return engine.Driver{
		Open: func(c engine.Config) (engine.Engine, error) {
			w := &wrong{config: c}
			e, err := open(c)
			if err != nil {
				w.openErr, e = err, memory.New()
			}
			w.use(e)
			bugs[bug](w)
			return w, w.openErr
		},
		CheckOptions: func(options map[string]string) error {
			unknown := len(options) > 0 && bug != "accepts every option"
			if unknown || bug == "refuses the defaults" {
				return errors.New("wrong options")
			}
			return nil
		},
	}
}
