// Package pebble implements engine.Engine on Pebble.
//
// # Layout
//
// Each version of a row is a separate Pebble key. The versions of a row are adjacent, newest first:
//
//	'r' key 00 01 ^stamp   the value
//	"synced"               the mark of the last Sync, as the log index of a position
//
// A zero byte in a key is escaped as 00 ff, which preserves the order of keys. Pebble does not know
// that these keys are versions, so a version remains until Purge deletes it.
//
// # Durability
//
// A synced commit in Pebble also makes all earlier commits durable. Sync is therefore one synced commit
// of the mark, and a prefix of the commits survives a power failure.
//
// Pebble verifies the checksums of blocks and write-ahead log records on every read. It takes a
// corrupt record for the end of its manifest, and the row store's digests detect the lost tables.
//
// If Pebble cannot write during Open, Open returns an error. If it cannot write later, the process
// exits (logger.go).
package pebble

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/logid"
	public "github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Config is the memory profile.
type Config struct {
	// MemtableBytes is what is gathered before it becomes a table. Up to four wait.
	MemtableBytes uint64
	// CacheBytes bounds the blocks in memory.
	CacheBytes int64
	// FS is where the files are; nil is the machine's disk.
	FS vfs.FS
	// SoleCopy is nil for an index. If it is set, the database must exist and is opened read-only. Open
	// calls SoleCopy with the JSON record of the last Sync, and fails if it returns an error.
	SoleCopy func(synced []byte) error
	// Options override the profile. See optionMinimums.
	Options map[string]string
	// Fail, if set, receives the corruption that Pebble finds.
	Fail func(error)
}

// DefaultConfig is the profile of a member's own store.
func DefaultConfig() Config { return Config{MemtableBytes: 8 << 20, CacheBytes: 16 << 20} }

// SmallConfig is the profile of a store that shares its machine.
func SmallConfig() Config { return Config{MemtableBytes: 4 << 20, CacheBytes: 8 << 20} }

// memtablesMax wait to become tables before commits block.
const memtablesMax = 4

// pointDeletesMax is how many versions of a key Purge deletes one by one. It deletes the others as a
// range, which is quicker to write but slows down reads until the next merge.
const pointDeletesMax = 256

// Engine implements engine.Engine and engine.Reclaimer. Open makes one.
type Engine struct {
	db     *pebble.DB
	log    logger
	synced atomic.Pointer[engine.Position]
}

// Open opens or creates the engine in dir, and locks the directory. The files may have been written
// with any Config. Open returns engine.ErrCorrupt if they are corrupt.
func Open(dir string, c Config, log *slog.Logger) (*Engine, error) {
	l := logger{Logger: log, fatal: make(chan error), opened: make(chan struct{})}
	var e *Engine
	done := make(chan error, 1)
	go func() {
		var err error
		e, err = open(dir, c, l)
		done <- err
	}()
	select {
	case err := <-l.fatal:
		// Pebble stays blocked and keeps the directory locked until the process ends.
		return nil, err
	case err := <-done:
		if err != nil {
			return nil, err
		}
		close(l.opened)
		return e, nil
	}
}

// open does the work of Open. It never returns if Pebble reports a fatal error.
func open(dir string, c Config, log logger) (e *Engine, err error) {
	defer func() {
		if p := recover(); p != nil {
			e, err = nil, fmt.Errorf("pebble: open: %v: %w", p, engine.ErrCorrupt)
		}
	}()
	o, err := c.options()
	if err != nil {
		return nil, fmt.Errorf("pebble: %w", err)
	}
	o.Logger = log
	// On a full disk Pebble would panic in a commit, and repeat a flush without end.
	o.FS = vfs.OnDiskFull(measuredFS{o.FS}, func() { log.stop(fmt.Errorf("pebble: write to %s: %w", dir, syscall.ENOSPC)) })
	e = &Engine{log: log}
	o.EventListener = &pebble.EventListener{
		// Whoever reads is told as well; a compaction would try again for ever.
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			if c.Fail != nil {
				c.Fail(fmt.Errorf("pebble: %s: %w", i.Path, engine.ErrCorrupt))
			}
		},
	}
	db, err := pebble.Open(dir, o)
	if err != nil {
		return nil, fmt.Errorf("pebble: open: %w", knownAtOpen(err))
	}
	e.db = db
	pos, err := e.readSynced(c.SoleCopy)
	e.synced.Store(&pos)
	if err == nil && !o.ReadOnly {
		err = e.SyncPosition(pos) // a write that fails during Open does not end the process
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return e, nil
}

// readSynced returns the position of the last Sync. It passes the record to check, unless check is nil.
func (e *Engine) readSynced(check func([]byte) error) (engine.Position, error) {
	var pos engine.Position
	raw, done, err := e.db.Get(syncedKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return pos, nil
	}
	if err != nil {
		return pos, fmt.Errorf("pebble: read the synced position: %w", known(err))
	}
	defer done.Close()
	if err := json.Unmarshal(raw, &pos); err != nil {
		return pos, fmt.Errorf("pebble: synced position: %w: %w", err, engine.ErrCorrupt)
	}
	if check != nil {
		return pos, check(raw)
	}
	return pos, nil
}

// known adds engine.ErrCorrupt to an error that reports corruption or an unreadable sector.
func known(err error) error {
	if err == nil {
		return nil
	}
	file, _ := errors.AsType[*fs.PathError](err)
	if pebble.IsCorruptionError(err) || file != nil && file.Op == "read" && errors.Is(file.Err, syscall.EIO) {
		return fmt.Errorf("%w: %w", err, engine.ErrCorrupt)
	}
	return err
}

// knownAtOpen is known for an error of pebble.Open. Pebble does not report a missing or truncated file as corruption.
// Nor does it report a changed comparer, merger or log directory in its OPTIONS file. Quartet never changes those.
func knownAtOpen(err error) error {
	changedOption := strings.Contains(err.Error(), " name from file ") || errors.As(err, new(pebble.ErrMissingWALRecoveryDir))
	if changedOption || errors.Is(err, fs.ErrNotExist) || errors.Is(err, pebble.ErrDBNotPristine) || strings.Contains(err.Error(), "size mismatch") {
		return fmt.Errorf("%w: %w", err, engine.ErrCorrupt)
	}
	return known(err)
}

// Write implements engine.Engine.
func (e *Engine) Write(rows []engine.Row) error {
	return e.commit(pebble.NoSync, func(b *pebble.Batch) error {
		var key []byte
		for i := range rows {
			key = appendKey(key[:0], rows[i].Key, rows[i].Stamp)
			if err := b.Set(key, rows[i].Value, nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// commit fills a batch and commits it.
func (e *Engine) commit(o *pebble.WriteOptions, fill func(*pebble.Batch) error) error {
	b := e.db.NewBatch()
	defer b.Close()
	if err := fill(b); err != nil {
		return fmt.Errorf("pebble: %w", known(err))
	}
	defer func() {
		// Pebble panics with its locks held if it cannot write its log, so Close would block.
		if p := recover(); p != nil {
			e.log.Fatalf("commit: %v", p)
		}
	}()
	if err := b.Commit(o); err != nil {
		return fmt.Errorf("pebble: commit: %w", known(err))
	}
	return nil
}

// Sync implements engine.Engine.
func (e *Engine) Sync(mark uint64) error {
	return e.SyncPosition(engine.Position{Log: logid.ID{Index: logid.Index(mark)}})
}

// SyncPosition makes all commits durable, together with a position.
func (e *Engine) SyncPosition(pos engine.Position) error {
	raw, err := json.Marshal(pos)
	if err == nil {
		err = e.commit(pebble.Sync, func(b *pebble.Batch) error { return b.Set(syncedKey, raw, nil) })
	}
	if err == nil {
		e.synced.Store(&pos)
	}
	return err
}

// Synced implements engine.Engine.
func (e *Engine) Synced() uint64 { return uint64(e.Position().Log.Index) }

// Position returns the position of the last SyncPosition.
func (e *Engine) Position() engine.Position { return *e.synced.Load() }

// Purge implements engine.Engine.
func (e *Engine) Purge(versions []engine.Version) error {
	return e.commit(pebble.NoSync, func(b *pebble.Batch) error {
		for _, v := range versions {
			if err := e.deleteVersions(b, v); err != nil {
				return err
			}
		}
		return nil
	})
}

// deleteVersions deletes a version and all older ones of its key.
func (e *Engine) deleteVersions(b *pebble.Batch, v engine.Version) error {
	end := appendKey(nil, append(slices.Clip(v.Key), 0), public.MaxStamp)
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: appendKey(nil, v.Key, v.Stamp), UpperBound: end})
	if err != nil {
		return err
	}
	defer it.Close()
	for n, ok := 0, it.First(); ok; n, ok = n+1, it.Next() {
		if n == pointDeletesMax {
			return b.DeleteRange(it.Key(), end, nil)
		}
		if err := b.Delete(it.Key(), nil); err != nil {
			return err
		}
	}
	return it.Error()
}

// Reclaim implements engine.Reclaimer: it merges all tables. Pebble runs its automatic compactions first, so
// Reclaim waits as long as writes keep them busy.
func (e *Engine) Reclaim() error {
	if err := e.db.Compact(context.Background(), []byte{rowPrefix}, []byte{rowPrefix + 1}, false); err != nil {
		return fmt.Errorf("pebble: reclaim: %w", known(err))
	}
	return nil
}

// Size implements engine.Engine.
func (e *Engine) Size() int64 { return int64(e.db.Metrics().DiskSpaceUsage()) }

// Close implements engine.Engine.
func (e *Engine) Close() error {
	if err := e.db.Close(); err != nil {
		return fmt.Errorf("pebble: close: %w", err)
	}
	return nil
}
