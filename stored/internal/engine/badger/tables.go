package badger

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// inspectTables returns the tables that Badger's manifest lists. It changes no file. Badger itself
// takes a missing or truncated manifest for the truth, and deletes the tables that are not listed.
func inspectTables(dir string, m *marker) ([]tableFile, error) {
	f, err := os.Open(filepath.Join(dir, badger.ManifestFilename))
	if errors.Is(err, fs.ErrNotExist) {
		if m.Position == (engine.Position{}) {
			return nil, nil
		}
		return nil, fmt.Errorf("badger: %s is missing: %w", badger.ManifestFilename, engine.ErrCorrupt)
	}
	if err != nil {
		return nil, fmt.Errorf("badger: %w", err)
	}
	defer f.Close()
	manifest, _, err := badger.ReplayManifestFile(f, 0, badger.Options{})
	if err != nil {
		return nil, fmt.Errorf("badger: %s: %w: %w", badger.ManifestFilename, err, engine.ErrCorrupt)
	}
	tables := make([]tableFile, 0, len(manifest.Tables))
	for id := range manifest.Tables {
		t, err := inspectTable(table.NewFilename(id, dir))
		if err != nil {
			return nil, err
		}
		tables = append(tables, t)
	}
	return tables, nil
}

// unverifiedTables are the tables that existed at Open and whose blocks were not verified yet.
// No read returns and no merge completes before the tables that it depends on are verified. A
// background goroutine verifies the rest, so Open does not have to read all data.
type unverifiedTables struct {
	none atomic.Bool // lets reads skip the mutex once every table is verified
	mu   struct {
		sync.Mutex
		tables []tableFile // ordered by first key
	}
}

func (u *unverifiedTables) set(tables []tableFile) {
	slices.SortFunc(tables, func(a, b tableFile) int { return bytes.Compare(a.first, b.first) })
	u.mu.tables = tables
	u.none.Store(len(tables) == 0)
}

// verifyOne verifies one table that may hold a key in [from, through]. Both are Badger's keys, and
// a nil through is no bound. If no such table is left, done is true, and next is the first key of the
// next unverified table, or nil.
func (u *unverifiedTables) verifyOne(from, through []byte) (next []byte, done bool, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for i, t := range u.mu.tables {
		if through != nil && bytes.Compare(t.first, through) > 0 {
			return t.first, true, nil
		}
		if bytes.Compare(t.last, from) < 0 {
			continue
		}
		if err := t.verifyBlocks(); err != nil {
			return nil, false, err
		}
		u.mu.tables = slices.Delete(u.mu.tables, i, i+1)
		u.none.Store(len(u.mu.tables) == 0)
		return nil, false, nil
	}
	return nil, true, nil
}

// verifyRange verifies all tables that may hold a key in [from, through], as verifyOne defines it.
func (e *Engine) verifyRange(from, through []byte) (next []byte, err error) {
	for done := e.unverified.none.Load(); !done && err == nil; {
		next, done, err = e.unverified.verifyOne(from, through)
	}
	return next, e.poisonIfCorrupt(err)
}

// verifyInBackground verifies the tables that no read has needed yet. After an error that is not
// corruption it leaves the remaining tables to reads and merges.
func (e *Engine) verifyInBackground() {
	for !e.unverified.none.Load() && e.enter() == nil {
		_, _, err := e.unverified.verifyOne(nil, nil)
		e.leave()
		if e.poisonIfCorrupt(err) != nil {
			return
		}
		clock.Rest()
	}
}

func (e *Engine) poisonIfCorrupt(err error) error {
	if errors.Is(err, engine.ErrCorrupt) {
		return e.poison(err)
	}
	return err
}
