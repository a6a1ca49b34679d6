// Package badger implements engine.Engine on Badger in managed mode. A row's stamp is Badger's
// timestamp, so each version of a row is a version in Badger.
//
// # Layout
//
// A Badger key is a prefix byte followed by the caller's key. Its version is stamp+1, because Badger
// has no version 0:
//
//	'r' key  version  kind=inline  crc32c  value
//
// The checksum covers the stamp, the key and the value. Data format 1 has one more kind of row
// (package format1).
//
// The file SYNCED, in Badger's directory, holds the mark of the last Sync as the log index of a position. The empty file CREATED
// proves that SYNCED must exist.
//
// # Limitations of Badger and their workarounds
//
// Badger loses rows without an error if a block, a write-ahead file or its manifest is corrupt, or if
// a merge cannot create a table. The row store's digests detect that. This package handles the rest:
//
//  1. Badger's Sync omits memtables that are queued for a flush, and blocks the writer. This package
//     syncs every write-ahead file through a separate file descriptor, while commits continue.
//  2. Badger ends the process or cannot open if a table is corrupt or has a negative number, if a
//     write-ahead file ends in arbitrary bytes or exceeds a memtable, or if the file DISCARD is
//     unreadable. Open rules these cases out first.
//  3. Badger writes through memory mappings, so a full disk raises SIGBUS. See space.go.
//  4. A batch of entries with explicit versions is not atomic. After a crash, any subset of the rows
//     since the last Sync may exist, which engine.Engine allows.
//  5. Badger drops superseded rows only when it rewrites their table. Purge writes a delete marker
//     over each given version, and Scan skips the older versions behind a marker.
//  6. A merge keeps every marker above the discard timestamp, and the rows behind it. That timestamp
//     is therefore the highest one, and only markers remove rows.
//  7. An open iterator keeps the write-ahead file of a flushed memtable, and Badger replays that
//     file as the newest data after a crash. Open removes such files first. See wal.go.
//  8. Badger allocates its memtables in advance, and its compactors poll. An index that is small or is
//     not written runs with small memtables and without compactors. See rest.go.
package badger

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Engine implements engine.Engine. Open makes one.
type Engine struct {
	// db is replaced under both merging and using, so either lock protects a use. The locks are taken in this order.
	db         *badger.DB
	reclaiming sync.Mutex   // keeps a working engine from resting or closing; no write waits for it
	merging    sync.Mutex   // held while a resting engine merges all tables, and while Badger opens or closes
	using      sync.RWMutex // read-locked by scans, writes and syncs

	dir  string
	held *os.File // the lock of dir
	log  *slog.Logger
	// config is the Config of the working engine.
	config Config

	resting         atomic.Bool
	changed         atomic.Bool // a write or a purge has begun since the last maybeRest
	restTimer       *time.Timer // runs maybeRest
	smallIndexBytes int64

	batch batch // of who commits

	synced atomic.Pointer[Marker]

	// flushBytes is the free space that Badger needs to flush a memtable while it fills the next.
	flushBytes  int64
	diskWaitMax time.Duration

	opened atomic.Bool // db is open; merges can begin earlier
	closed atomic.Bool
	// stuck is closed when Badger cannot write something, which it tries for ever, and
	// its Close waits for that.
	stuck     chan struct{}
	stuckOnce sync.Once
	failure   error // set before stuck is closed

	// fsync is os.File.Sync; tests make it fail.
	fsync func(*os.File) error
}

var _ engine.Engine = (*Engine)(nil)

// Open opens or creates the engine in dir, and locks the directory. The files may have been written
// with any Config. Open returns engine.ErrCorrupt if a table or the marker is missing or corrupt.
func Open(dir string, c Config, log *slog.Logger) (*Engine, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	first := c
	if !c.fixed() && directoryBytes(dir) <= smallIndexBytes {
		first = c.atRest()
	}
	e, enlarged, err := openForReplay(dir, c, first, log)
	if err != nil || !enlarged {
		return e, err
	}
	// Close turns the write-ahead files into tables, so the second attempt has nothing to replay.
	if err := e.Close(); err != nil {
		return nil, err
	}
	e, _, err = openForReplay(dir, c, first, log)
	return e, err
}

// openForReplay opens Badger with first, which it enlarges as far as the write-ahead files require.
func openForReplay(dir string, c, first Config, log *slog.Logger) (e *Engine, enlarged bool, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, false, fmt.Errorf("badger: create directory: %w", err)
	}
	// The lock comes first, because prepare truncates files that another process may be using.
	held, err := durable.Lock(dir)
	if err != nil {
		return nil, false, fmt.Errorf("badger: lock: %w", err)
	}
	defer func() {
		if err != nil {
			_ = durable.Release(held)
		}
	}()
	files, err := Inspect(dir)
	if err != nil {
		return nil, false, err
	}
	replay := first.replaying(files.WAL)
	e = &Engine{
		dir: dir, held: held, log: log, config: c, fsync: (*os.File).Sync, stuck: make(chan struct{}),
		flushBytes: 2 * max(c.MemtableBytes, replay.MemtableBytes), diskWaitMax: diskWaitMax, smallIndexBytes: smallIndexBytes,
	}
	if err := e.prepare(files); err != nil {
		return nil, false, err
	}
	e.synced.Store(files.Marker)
	e.merging.Lock()
	defer e.merging.Unlock()
	e.restTimer = time.AfterFunc(math.MaxInt64, e.maybeRest)
	if err := e.openBadger(replay); err != nil {
		e.restTimer.Stop()
		return nil, false, err
	}
	return e, replay.MemtableBytes != first.MemtableBytes || replay.Memtables != first.Memtables, nil
}

// openBadger sets e.db. The caller holds merging.
func (e *Engine) openBadger(c Config) error {
	db, err := open(c.options(e.dir, logger{e.log, e.onFailure, e.holdMerge}))
	if err != nil {
		return err
	}
	db.SetDiscardTs(math.MaxUint64)
	e.db = db
	e.opened.Store(true)
	e.resting.Store(c.Compactors == 0)
	if c.Compactors > 0 && !c.fixed() {
		e.restTimer.Reset(restDelay)
	}
	return nil
}

// Files describes the content of an engine's directory.
type Files struct {
	Marker *Marker
	// Unlisted has the names of the tables that Badger's manifest does not list.
	Unlisted []string
	// Flushed is the highest of Badger's versions in the listed tables.
	Flushed uint64
	// WAL has the intact part of each write-ahead file, oldest first.
	WAL []FilePrefix
}

// Inspect reads a directory and verifies its marker and its tables. It changes no file.
func Inspect(dir string) (f Files, err error) {
	if f.Marker, err = readMarker(dir); err != nil {
		return f, err
	}
	if f.Unlisted, f.Flushed, err = verifyTables(dir, f.Marker); err != nil {
		return f, err
	}
	f.WAL, err = scanWAL(dir)
	return f, err
}

// prepare removes the files that Badger must not see. It rewrites the marker without them, because Badger
// reuses their names.
func (e *Engine) prepare(f Files) error {
	if sole := e.config.SoleCopy; sole != nil {
		if err := sole.Protect(f); err != nil {
			return err
		}
	}
	if err := e.checkSpace(0); err != nil {
		return fmt.Errorf("badger: %w", err)
	}
	if err := f.Marker.recoverWAL(e.dir, f.WAL, f.Flushed); err != nil {
		return err
	}
	if err := removeUnused(e.dir, f.Unlisted); err != nil {
		return err
	}
	if err := e.writeMarker(f.Marker); err != nil {
		return fmt.Errorf("badger: write marker: %w", err)
	}
	return os.WriteFile(filepath.Join(e.dir, createdName), nil, 0o600)
}

// removeUnused removes the given tables, and Badger's value logs, their statistics and its registry of encryption
// keys. The engine stores nothing in these files, but Badger does not open if one of them is empty or unreadable.
func removeUnused(dir string, tables []string) error {
	names, err := filesOf(dir, ".vlog")
	if err != nil {
		return err
	}
	for _, name := range slices.Concat(tables, names, []string{"DISCARD", badger.KeyRegistryFileName}) {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("badger: %w", err)
		}
	}
	return nil
}

// open turns the panics with which Badger meets a damaged table into errors.
func open(o badger.Options) (db *badger.DB, err error) {
	defer func() {
		if p := recover(); p != nil {
			db, err = nil, fmt.Errorf("badger: open: %v: %w", p, engine.ErrCorrupt)
		}
	}()
	db, err = badger.OpenManaged(o)
	// No file is encrypted, so a complaint about encryption keys means that a header is corrupt.
	if err != nil && strings.Contains(err.Error(), badger.ErrInvalidDataKeyID.Error()) {
		err = fmt.Errorf("%w: %w", err, engine.ErrCorrupt)
	}
	if err != nil {
		return nil, fmt.Errorf("badger: open: %w", err)
	}
	return db, nil
}

// version is Badger's timestamp of a stamp.
func version(s engine.Stamp) uint64 {
	if s == ^engine.Stamp(0) {
		return uint64(s)
	}
	return uint64(s) + 1
}

// stamp is the inverse of version.
func stamp(version uint64) engine.Stamp { return engine.Stamp(version - 1) }

// Synced implements engine.Engine.
func (e *Engine) Synced() uint64 { return uint64(e.Position().Log.Index) }

// Position returns the position of the last SyncPosition.
func (e *Engine) Position() engine.Position { return e.synced.Load().Position }

// onFailure hears from Badger's background work that something cannot be
// written; Badger itself would try again for ever, or forget it.
func (e *Engine) onFailure(message string) {
	_ = e.abandon(errors.New("badger: " + message))
}

// abandon reports a failure to the store, and makes Close return without closing Badger, which could not finish.
// It returns the first failure.
func (e *Engine) abandon(err error) error {
	e.stuckOnce.Do(func() {
		e.log.Error("the storage engine has failed", "err", err)
		if e.failure = err; e.config.Fail != nil {
			e.config.Fail(err)
		}
		close(e.stuck)
	})
	return e.failure
}

// failed returns the engine's failure, or nil.
func (e *Engine) failed() error {
	select {
	case <-e.stuck:
		return e.failure
	default:
		return nil
	}
}

// Close implements engine.Engine. After a failure, Badger may stay open until the process ends. The directory then
// stays locked.
func (e *Engine) Close() error {
	if !e.closed.CompareAndSwap(false, true) {
		return nil
	}
	e.reclaiming.Lock()
	defer e.reclaiming.Unlock()
	e.merging.Lock()
	defer e.merging.Unlock()
	e.restTimer.Stop()
	err := e.failed()
	if err == nil {
		err = e.unlessStuck(e.closeBadger)
	}
	if !e.opened.Load() {
		_ = durable.Release(e.held)
	}
	return err
}

// unlessStuck runs a call that never returns if Badger cannot write. It returns the engine's failure in that case.
func (e *Engine) unlessStuck(call func() error) error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	select {
	case err := <-done:
		return err
	case <-e.stuck:
		return e.failure
	}
}

// closeBadger closes e.db, which flushes its memtable.
func (e *Engine) closeBadger() error {
	if err := e.waitForSpace(0); err != nil {
		return err
	}
	defer e.opened.Store(false)
	if err := e.db.Close(); err != nil {
		return fmt.Errorf("badger: close: %w", err)
	}
	return nil
}

// filesOf lists the files of dir with an extension, ordered by name.
func filesOf(dir, extension string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("badger: list directory: %w", err)
	}
	var names []string
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), extension) {
			names = append(names, entry.Name())
		}
	}
	return names, nil
}
