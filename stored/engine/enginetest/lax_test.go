package enginetest_test

import (
	"slices"
	"sync"
	"testing"

	"github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/engine/enginetest"
)

// lax does everything that the contract allows. Its Close loses the unsynced changes, and it has no Reclaim.
type lax struct {
	engine.Engine
	mu     sync.RWMutex
	purged map[string][]engine.Row // the purged rows of each key, newest first
}

// Write is not atomic.
func (l *lax) Write(rows []engine.Row) error {
	for some := range slices.Chunk(rows, 7) {
		must(l.Engine.Write(some))
	}
	return nil
}

// Purge removes the rows in steps, from the lowest stamp upwards.
func (l *lax) Purge(versions []engine.Version) error {
	for _, v := range versions {
		rows := rowsOf(l.Engine, v)
		for end := len(rows); end > 0; end -= 1000 {
			must(l.Engine.Purge([]engine.Version{{Key: v.Key, Stamp: rows[max(0, end-1000)].Stamp}}))
		}
		if len(rows) > 0 {
			l.mu.Lock()
			l.purged[string(v.Key)] = rows
			l.mu.Unlock()
		}
	}
	return nil
}

// Scan holds a lock, overwrites each row after its use, and returns purged rows of a single key below the purge's stamp.
func (l *lax) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	old := l.purged[string(lower)]
	if len(old) > 0 && at < old[0].Stamp && slices.Equal(upper, successor(lower)) {
		for _, r := range old {
			if r.Stamp <= at && !each(r) {
				break
			}
		}
		return nil
	}
	var own engine.Row
	return l.Engine.Scan(lower, upper, at, func(r engine.Row) bool {
		own = engine.Row{Key: append(own.Key[:0], r.Key...), Value: append(own.Value[:0], r.Value...), Stamp: r.Stamp}
		defer clear(own.Key)
		defer clear(own.Value)
		return each(own)
	})
}

func TestSuitePassesLaxEngine(t *testing.T) {
	t.Parallel()
	var disks volatileDisks
	enginetest.RunInProcess(t, engine.Driver{Open: func(c engine.Config) (engine.Engine, error) {
		e, err := disks.open(c)
		return &lax{Engine: e, purged: map[string][]engine.Row{}}, err
	}})
}
