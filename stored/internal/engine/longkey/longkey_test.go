package longkey

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

// shortened is an engine that indexes all keys of more than one byte as long ones. It keeps the whole
// keys beside the engine, as the segments of a store do.
type shortened struct {
	engine.Engine
	head    Head
	keptMax int
	whole   *sync.Map
}

func (e shortened) Commit(pos engine.Position, rows []engine.Row) error {
	rows = slices.Clone(rows)
	for i, r := range rows {
		rows[i].Key = e.head.Short(r.Key)
		e.whole.Store(string(rows[i].Key), bytes.Clone(r.Key))
	}
	return e.Engine.Commit(pos, rows)
}

func (e shortened) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	return e.Engine.Get(e.head.Short(key), at)
}

func (e shortened) Purge(floor engine.Stamp, versions []engine.Version) error {
	versions = slices.Clone(versions)
	for i := range versions {
		versions[i].Key = e.head.Short(versions[i].Key)
	}
	return e.Engine.Purge(floor, versions)
}

func (e shortened) Iterate(opts engine.IterOptions) engine.Iterator {
	return e.head.iterate(func(opts engine.IterOptions) engine.Iterator { return wholeKeys{e.Engine.Iterate(opts), e.whole} }, opts, e.keptMax)
}

type wholeKeys struct {
	engine.Iterator
	whole *sync.Map
}

func (i wholeKeys) Row() engine.Row {
	r := i.Iterator.Row()
	key, _ := i.whole.Load(string(r.Key))
	r.Key = key.([]byte)
	return r
}

type disk struct {
	*memory.Disk
	whole *sync.Map
}

func (d disk) Open(t testing.TB) engine.Engine {
	e, err := d.Disk.Open()
	if err != nil {
		t.Fatal(err)
	}
	return shortened{e, 1, 256 << 10, d.whole}
}

func TestEngineOfLongKeys(t *testing.T) {
	enginetest.Run(t, func(testing.TB) enginetest.Disk { return disk{memory.NewDisk(), &sync.Map{}} })
}

// keys that an engine alone would refuse, in order, many with the same head.
func keys() [][]byte {
	head := bytes.Repeat([]byte{'k'}, int(OldHead))
	all := [][]byte{[]byte("a"), head}
	for i := range 40 {
		all = append(all, append(bytes.Clone(head), fmt.Sprintf("%03d%s", i, make([]byte, 20_000))...))
	}
	return append(all, []byte("l"), bytes.Repeat([]byte{0xff}, 1<<20))
}

func TestGroupsLargerThanMemoryAreInOrder(t *testing.T) {
	e, want := shortened{memory.New(), OldHead, 100_000, &sync.Map{}}, keys()
	rows := rowsOf(want)
	if err := e.Engine.Commit(engine.Position{Stamp: 1}, rows); !errors.Is(err, engine.ErrTooLarge) {
		t.Fatalf("the engine alone: %v", err)
	}
	if err := e.Commit(engine.Position{Stamp: 1}, rows); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, e, want)
}

// TestGroupIsSortedWithFewReads uses keys that differ at any place, and that are prefixes of each other.
func TestGroupIsSortedWithFewReads(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	want := [][]byte{bytes.Repeat([]byte{'k'}, int(NewHead)+1)}
	for range 1000 {
		from := want[random.IntN(len(want))]
		from = from[:len(from)-random.IntN(len(from)-int(NewHead))/2]
		want = append(want, slices.Concat(from, bytes.Repeat([]byte{byte(random.IntN(3))}, 1+random.IntN(400))))
	}
	slices.SortFunc(want, bytes.Compare)
	want = slices.CompactFunc(want, bytes.Equal)
	e := shortened{memory.New(), NewHead, 10_000, &sync.Map{}}
	if err := e.Commit(engine.Position{Stamp: 1}, rowsOf(want)); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, e, want)

	reads := 0
	it := NewHead.iterate(func(opts engine.IterOptions) engine.Iterator {
		return countedRows{wholeKeys{e.Engine.Iterate(opts), e.whole}, &reads}
	}, engine.IterOptions{At: 1}, e.keptMax)
	defer it.Close()
	for it.Next() {
	}
	if reads > 10*len(want) {
		t.Errorf("%d rows were read for %d keys", reads, len(want))
	}
}

type countedRows struct {
	engine.Iterator
	reads *int
}

func (i countedRows) Next() bool {
	*i.reads++
	return i.Iterator.Next()
}

func rowsOf(keys [][]byte) []engine.Row {
	var rows []engine.Row
	for _, k := range keys {
		rows = append(rows, engine.Row{Key: k, Value: k[:1], Stamp: 1})
	}
	return rows
}

func wantKeys(t *testing.T, e engine.Reader, want [][]byte) {
	t.Helper()
	it := e.Iterate(engine.IterOptions{At: 1, KeysOnly: true})
	var got [][]byte
	for it.Next() {
		got = append(got, it.Row().Key)
	}
	if err := it.Err(); err != nil {
		t.Fatal(err)
	}
	it.Close()
	if !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("%d keys, want %d in their order", len(got), len(want))
	}
}
