package rowstore

import (
	"errors"
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

// revivingEngine counts its open scans. It can return an old row in place of all later versions of its key, as Badger does
// if it replays a write-ahead file that an open scan has kept.
type revivingEngine struct {
	engine.Engine
	openScans int
	revived   *engine.Row
}

func (e *revivingEngine) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	e.openScans++
	defer func() { e.openScans-- }()
	if e.revived != nil {
		each(*e.revived) // the store has one block, and this is its first key
	}
	return e.Engine.Scan(lower, upper, at, each)
}

// Two rules keep the key deleted. A stalled reader holds no scan of the engine, and the store refuses a revived row.
func TestDeletedKeyStaysDeletedBehindAStalledStream(t *testing.T) {
	var index *revivingEngine
	c := onMemory()
	c.OpenIndex = func(string, func(error)) (engine.Engine, error) {
		index = &revivingEngine{Engine: memory.New()}
		return index, nil
	}
	f := newFixture(t, 1, c)
	deleted := []byte("p")
	f.put(deleted, 1)
	put := engine.Row{Key: deleted, Stamp: f.stamp, Value: (&entry{size: 1}).appendValue(nil)}
	for i := range 3 {
		f.put(fmt.Append(nil, "p", i), 1)
	}
	f.checkpoint()
	for _, iterate := range []func(engine.IterOptions) engine.Iterator{f.store.Existing, f.store.Iterate} {
		stalled := iterate(engine.IterOptions{At: f.stamp})
		t.Cleanup(stalled.Close)
		found := stalled.Next()
		if !found || index.openScans > 0 {
			t.Fatalf("the stalled reader holds %d scans; found %t, error %v", index.openScans, found, stalled.Err())
		}
	}

	f.put(deleted, 0)
	f.put([]byte("p-later"), 1)
	f.checkpoint()
	must(t, f.compact(f.stamp, 0))
	index.revived = &put
	wantNoKey := func(want error) {
		t.Helper()
		rows, err := collect(f.store.Existing(engine.IterOptions{Upper: successor(deleted), At: f.stamp, KeysOnly: true}), func(engine.Row) bool { return true })
		if len(rows) > 0 || !errors.Is(err, want) {
			t.Fatalf("got the rows [%s] and the error %v, want no row and %v", describe(rows), err, want)
		}
	}
	wantNoKey(ErrIndex)
	f.rebuild()
	wantNoKey(nil)
}
