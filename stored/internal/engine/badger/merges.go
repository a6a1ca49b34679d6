package badger

import (
	"errors"
	"fmt"
	"sync"

	"github.com/dgraph-io/badger/v4"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// When Badger 4.9.6 cannot create an output table of a merge, it drops the rows of that table,
// deletes the inputs and reports success. Its debug messages are the only view of a merge. It sends
// them synchronously from the merge's goroutines, so the engine uses them for two purposes:
//
//   - It holds a merge back until the output can be written.
//   - It checks that every table that a merge built has become a part of the database.
const (
	// messageTableBuilt precedes the creation of an output file. Its first arguments are the
	// compactor and the number of rows.
	messageTableBuilt = "[%d] LOG Compact. Added %d keys. Skipped %d keys. Iteration took: %v"
	// messageInputRead follows the last read of a part of the input. The inputs still exist.
	messageInputRead = "Discard stats: %v"
	// messageMergeDone follows the deletion of the inputs. Its first argument is the compactor.
	messageMergeDone = "[Compactor: %d] Compaction for level: %d DONE"
)

// onDebug receives Badger's debug messages before they are formatted.
func (e *Engine) onDebug(format string, args []any) {
	switch format {
	case messageTableBuilt:
		if rows := args[1].(uint64); rows > 0 {
			e.onTableBuilt(args[0].(int), uint32(rows))
		}
	case messageInputRead:
		e.onInputRead()
	case messageMergeDone:
		e.onMergeDone(args[0].(int))
	}
}

func (e *Engine) onTableBuilt(compactor int, rows uint32) {
	bytes := e.merges.expect(compactor, rows)
	e.holdMerge(func() error { return e.checkCreate(bytes) })
}

func (e *Engine) onInputRead() {
	e.merges.observe()
	if errors.Is(e.failure(), engine.ErrCorrupt) {
		e.markCorrupt() // the merge is about to delete the evidence
	}
}

func (e *Engine) onMergeDone(compactor int) {
	if lost := e.merges.finish(compactor); lost > 0 {
		_ = e.poison(fmt.Errorf("badger: a merge could not write a table and lost %d rows: %w", lost, engine.ErrCorrupt))
		e.markCorrupt()
	}
}

// holdMerge blocks the calling merge until check passes. A merge cannot be canceled. If the engine
// fails instead, the merge stays blocked until the process ends, and its inputs remain on disk.
func (e *Engine) holdMerge(check func() error) {
	if e.waitForDisk(check) != nil {
		select {}
	}
}

// mergeAudit matches the tables that merges have built with the tables that have appeared in the
// database. Badger's messages name no table, so a table is identified by its number of rows.
type mergeAudit struct {
	mu struct {
		sync.Mutex
		// tables lists the tables of the database. It is nil until Badger is open.
		tables func() []badger.TableInfo
		// built has the row counts of the tables of each running merge, by compactor.
		built map[int][]uint32
		// seen has the IDs of all tables since the last moment without a running merge.
		seen map[uint64]bool
		// unmatched counts the tables that have appeared since then, by their number of rows.
		unmatched map[uint32]int
	}
}

// start begins the audit once Badger is open.
func (a *mergeAudit) start(tables func() []badger.TableInfo) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.tables, a.mu.built = tables, make(map[int][]uint32)
}

// expect records a table that a merge is about to write, and estimates its size.
func (a *mergeAudit) expect(compactor int, rows uint32) (bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.tables == nil {
		return 0
	}
	first := len(a.mu.built) == 0
	if first {
		a.mu.seen, a.mu.unmatched = make(map[uint64]bool), make(map[uint32]int)
	}
	a.mu.built[compactor] = append(a.mu.built[compactor], rows)
	var allBytes, allRows int64
	for _, t := range a.mu.tables() {
		if first {
			a.mu.seen[t.ID] = true
		}
		allBytes, allRows = allBytes+int64(t.OnDiskSize), allRows+int64(t.KeyCount)
	}
	return int64(rows) * (allBytes / max(allRows, 1))
}

// observe records new tables. Every merge calls it before it deletes its inputs, so an output that
// another merge consumes immediately is still seen.
func (a *mergeAudit) observe() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.mu.built) == 0 {
		return
	}
	for _, t := range a.mu.tables() {
		if !a.mu.seen[t.ID] {
			a.mu.seen[t.ID] = true
			a.mu.unmatched[t.KeyCount]++
		}
	}
}

// finish returns the number of rows in the tables that a merge built and that never appeared.
func (a *mergeAudit) finish(compactor int) (lost int64) {
	a.observe()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, rows := range a.mu.built[compactor] {
		if a.mu.unmatched[rows] == 0 {
			lost += int64(rows)
		} else {
			a.mu.unmatched[rows]--
		}
	}
	delete(a.mu.built, compactor)
	return lost
}
