package badger

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"
)

// Badger allocates a whole memtable at once, and each of its compactors polls every 50 ms. Its options cannot
// change while it is open. The engine therefore opens Badger in one of two ways:
//
//   - A resting engine has a small memtable and no compactors. A writer that finds level 0 full merges all tables.
//   - A working engine has the sizes and the compactors of its Config.
//
// A merge of all tables is cheap only for a small index. A resting engine with a large index begins to work when
// level 0 is full, and a working engine rests again when nothing has been written for restDelay.

const (
	// restingMemtableBytes holds about 23,000 rows. A smaller memtable costs CPU, because Badger allocates 3 MiB
	// for every table that it writes.
	restingMemtableBytes = 2 << 20
	// restingTablesMax is the number of tables at which level 0 is full. Every scan reads each of these tables.
	restingTablesMax = 16
	// smallIndexBytes is the size up to which a merge of all tables writes about as much as the compactors would.
	smallIndexBytes = 32 << 20
	restDelay       = time.Minute
)

// atRest returns the Config of a resting engine.
func (c Config) atRest() Config {
	c.MemtableBytes, c.Compactors = restingMemtableBytes, 0
	return c
}

// withoutCompactors adapts Badger's options to merges that only Flatten starts.
func withoutCompactors(o badger.Options) badger.Options {
	o.NumCompactors, o.NumLevelZeroTablesStall = 0, math.MaxInt
	o.BaseLevelSize = math.MaxInt64 // level 0 merges directly into the last level
	return o
}

// makeRoom precedes every change. It ensures that level 0 is not full, or that compactors are running.
func (e *Engine) makeRoom() error {
	e.changed.Store(true)
	if !e.resting.Load() {
		return nil
	}
	return e.flattenOrWork(restingTablesMax)
}

// flattenOrWork merges all tables of a small index, or starts the compactors of a large one. It does nothing if the
// engine works already, or if level 0 has fewer than tablesMin tables.
func (e *Engine) flattenOrWork(tablesMin int) error {
	e.merging.Lock()
	defer e.merging.Unlock()
	if err := e.failed(); err != nil {
		return err
	}
	if !e.resting.Load() || e.db.Levels()[0].NumTables < tablesMin {
		return nil
	}
	if e.Size() > e.smallIndexBytes {
		return e.reopen(e.config)
	}
	return e.flatten()
}

// maybeRest runs every restDelay while the engine works. The engine rests if nothing has changed since the previous
// call, and no level needs a merge.
func (e *Engine) maybeRest() {
	e.reclaiming.Lock()
	defer e.reclaiming.Unlock()
	e.merging.Lock()
	defer e.merging.Unlock()
	if e.closed.Load() || e.failed() != nil || e.resting.Load() {
		return
	}
	full := func(l badger.LevelInfo) bool { return l.Score >= 1 }
	if e.changed.Swap(false) || slices.ContainsFunc(e.db.Levels(), full) || e.checkSpace(0) != nil {
		e.restTimer.Reset(restDelay)
		return
	}
	_ = e.reopen(e.config.atRest()) // the store receives a failure through Config.Fail
}

// reopen closes Badger and opens it with c. All other calls wait meanwhile. The engine fails if either step fails.
// The caller holds merging.
func (e *Engine) reopen(c Config) error {
	e.using.Lock()
	defer e.using.Unlock()
	err := e.unlessStuck(e.closeBadger)
	if err == nil {
		err = removeUnused(e.dir, nil)
	}
	if err == nil {
		err = e.openBadger(c)
	}
	if err != nil {
		return e.abandon(fmt.Errorf("reopen with other options: %w", err))
	}
	return nil
}

// use runs a call that needs e.db, unless the engine has failed.
func (e *Engine) use(call func() error) error {
	e.using.RLock()
	defer e.using.RUnlock()
	if err := e.failed(); err != nil {
		return err
	}
	return call()
}
