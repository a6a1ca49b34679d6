package longkey

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	public "github.com/quartet-kv/quartet/stored/engine"
	"github.com/quartet-kv/quartet/stored/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine"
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

func (e shortened) Write(rows []engine.Row) error {
	rows = slices.Clone(rows)
	for i, r := range rows {
		rows[i].Key = e.head.Short(r.Key)
		e.whole.Store(string(rows[i].Key), bytes.Clone(r.Key))
	}
	return e.Engine.Write(rows)
}

func (e shortened) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	it := e.Iterate(engine.IterOptions{Lower: lower, Upper: upper, At: at, AllVersions: true})
	defer it.Close()
	for it.Next() && each(it.Row()) {
	}
	return it.Err()
}

// Size includes the whole keys.
func (e shortened) Size() int64 {
	size := e.Engine.Size()
	e.whole.Range(func(_, key any) bool { size += int64(len(key.([]byte))); return true })
	return size
}

func (e shortened) Purge(versions []engine.Version) error {
	versions = slices.Clone(versions)
	for i := range versions {
		versions[i].Key = e.head.Short(versions[i].Key)
	}
	return e.Engine.Purge(versions)
}

func (e shortened) Iterate(opts engine.IterOptions) engine.Iterator {
	return e.head.iterate(func(opts engine.IterOptions) engine.Iterator {
		return wholeKeys{engine.Iterate(e.Engine, opts), e.whole}
	}, opts, e.keptMax)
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

func TestEngineOfLongKeys(t *testing.T) {
	engines := map[string]shortened{}
	enginetest.RunInProcess(t, public.Driver{Open: func(c public.Config) (engine.Engine, error) {
		if _, ok := engines[c.Dir]; !ok {
			engines[c.Dir] = shortened{memory.New(), 1, 256 << 10, &sync.Map{}}
		}
		return engines[c.Dir], nil
	}})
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
	if err := e.Write(rows); err != nil {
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
	if err := e.Write(rowsOf(want)); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, e, want)

	reads := 0
	it := NewHead.iterate(func(opts engine.IterOptions) engine.Iterator {
		return countedRows{wholeKeys{engine.Iterate(e.Engine, opts), e.whole}, &reads}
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

func wantKeys(t *testing.T, e shortened, want [][]byte) {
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
