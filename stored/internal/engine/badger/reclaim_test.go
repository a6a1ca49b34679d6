package badger

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// TestSpaceComesBack overwrites the same keys again and again, purging what is
// superseded: the disk stays in proportion to what is live.
func TestSpaceComesBack(t *testing.T) {
	if testing.Short() {
		t.Skip("merges large tables")
	}
	t.Parallel()
	const keys, valueBytes = 500, 32 << 10
	const rounds = 6
	e := mustOpen(t, t.TempDir())
	defer e.Close()
	value := make([]byte, valueBytes)
	var live int64
	for round := engine.Stamp(1); round <= rounds; round++ {
		var old []engine.Version
		live = 0
		for i := uint64(0); i < keys; i++ {
			k := binary.BigEndian.AppendUint64(nil, i)
			for at := 0; at < valueBytes; at += 8 {
				binary.LittleEndian.PutUint64(value[at:], rand.Uint64())
			}
			err := e.Write([]engine.Row{{Key: k, Value: value, Stamp: round}})
			if err != nil {
				t.Fatal(err)
			}
			live += valueBytes
			if round > 1 {
				old = append(old, engine.Version{Key: k, Stamp: round - 1})
			}
		}
		if err := e.Sync(1); err != nil {
			t.Fatal(err)
		}
		if err := e.Purge(old); err != nil {
			t.Fatal(err)
		}
		if round%3 == 0 {
			if err := e.Reclaim(); err != nil {
				t.Fatal(err)
			}
			t.Logf("round %d: %d MB on disk, %d MB live", round, e.Size()>>20, live>>20)
		}
	}
	// Memtables that wait, and their files, come on top whatever is live.
	memtables := 4 * SmallConfig().MemtableBytes
	if disk := e.Size(); disk > 3*live+memtables {
		t.Errorf("%d MB on disk for %d MB live", disk>>20, live>>20)
	}
}
