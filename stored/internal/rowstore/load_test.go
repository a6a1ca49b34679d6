package rowstore

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/segment"
)

// packedChunks packs the state at a stamp. It calls between after each chunk, and resumes after every third chunk.
func (f *fixture) packedChunks(at engine.Stamp, chunkBytes int, between func()) (chunks []Chunk) {
	f.t.Helper()
	meta := row.Meta{Compact: int64(f.floor), Keys: int64(len(f.existing(string(allKeys[0]), string(allKeys[1]), at)))}
	floor, errBroken := f.floor, errors.New("broken")
	chunks = []Chunk{{Dictionaries: f.store.log.Dictionaries()}}
	for from := uint64(0); ; {
		rows, err := f.store.Select(at, floor, meta, proceed)
		must(f.t, err)
		rest, err := rows.EachPacked(from, segment.DictionaryIDs(chunks[0].Dictionaries), chunkBytes, func(blocks []byte, next uint64) error {
			chunks, from = append(chunks, Chunk{Blocks: bytes.Clone(blocks)}), next
			if between(); len(chunks)%3 == 0 {
				return errBroken
			}
			return nil
		})
		if !errors.Is(err, errBroken) {
			must(f.t, err)
			return append(chunks, Chunk{Blocks: rest})
		}
	}
}

func loadChunks(s *Store, at engine.Stamp, chunks []Chunk) error {
	return s.LoadOrdered(engine.Position{Stamp: at}, func() (next Chunk, err error) {
		if len(chunks) == 0 {
			return next, io.EOF
		}
		next, chunks = chunks[0], chunks[1:]
		return next, nil
	})
}

// writeValue appends a revision that puts a value.
func (f *fixture) writeValue(value []byte) {
	f.t.Helper()
	f.stamp++
	item := &keyspace.Item{Key: f.key(), Value: value, Create: 1, Mod: int64(f.stamp), Version: 1}
	h := row.History{Stamp: uint64(f.stamp), Changes: []row.Change{{Key: item.Key}}}
	for _, r := range []engine.Row{
		{Key: row.Key(item.Key), Value: kv.Encode(item), Stamp: f.stamp},
		{Key: row.HistoryKey(item.Mod), Value: h.Encode(), Stamp: f.stamp},
	} {
		f.versions[string(r.Key)] = append(f.versions[string(r.Key)], r)
		must(f.t, f.store.Append(r))
	}
}

// Each copy is the source of the next one.
func TestPackedCopyBesideWritesAndRewrites(t *testing.T) {
	f := newFixture(t, 1, small(onMemory()))
	for round := range uint64(3) {
		f.longKeys, f.bookkeeping = true, true
		for i := range 20 {
			f.write(20)
			f.writeValue(bytes.Repeat(f.noise([]int{50, 5000}[i%2]), []int{100, 1}[i%2]))
		}
		f.checkpoint()
		at := f.stamp
		f.floor = at - 150
		chunks := f.packedChunks(at, 2<<10, func() {
			f.write(2)
			f.checkpoint()
			if f.random.IntN(3) == 0 {
				must(t, f.compact(f.floor, f.random.IntN(6)))
			}
		})
		if err := loadChunks(newFixture(t, 0, small(onMemory())).store, at-1, chunks); !errors.Is(err, engine.ErrCorrupt) {
			t.Errorf("blocks above the position: got %v", err)
		}
		disk := vfs.NewCrashableMem()
		copied := newFixture(t, 2+round, small(onPebble(disk)))
		must(t, loadChunks(copied.store, at, chunks))
		copied.model = f.truncated(at)
		copied.bookkeepingFloor = at
		copied.checkAll()

		cut := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: rand.New(rand.NewPCG(round, 0))})
		must(t, copied.store.Close())
		copied.config = small(onPebble(cut))
		copied.open()
		copied.checkAll()
		copied.rebuild()
		copied.checkAll()
		f = copied
	}
}

func TestPackedChunksOfUniformValuesAreLimited(t *testing.T) {
	const chunkBytes, values = 4 << 10, 10
	f := newFixture(t, 1, onMemory())
	for range values {
		f.writeValue(make([]byte, chunkExpansionMax*chunkBytes))
	}
	f.checkpoint()
	if chunks := f.packedChunks(f.stamp, chunkBytes, func() {}); len(chunks) < values {
		t.Errorf("%d chunks hold %d values", len(chunks), values)
	}
}
