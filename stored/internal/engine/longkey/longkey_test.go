package longkey

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/safeclose"
)

// shortened is an engine that indexes all keys of more than one byte as long ones. It keeps the whole
// keys beside the engine, as the segments of a store do.
type shortened struct {
	engine.Engine
	limits
	whole *sync.Map
}

func (e shortened) Commit(pos engine.Position, rows []engine.Row) error {
	rows = slices.Clone(rows)
	for i, r := range rows {
		rows[i].Key = e.short(r.Key)
		e.whole.Store(string(rows[i].Key), bytes.Clone(r.Key))
	}
	return e.Engine.Commit(pos, rows)
}

func (e shortened) Get(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error) {
	return e.Engine.Get(e.short(key), at)
}

func (e shortened) Purge(floor engine.Stamp, versions []engine.Version) error {
	versions = slices.Clone(versions)
	for i := range versions {
		versions[i].Key = e.short(versions[i].Key)
	}
	return e.Engine.Purge(floor, versions)
}

func (e shortened) Iterate(opts engine.IterOptions) engine.Iterator {
	return e.iterate(func(opts engine.IterOptions) engine.Iterator { return wholeKeys{e.Engine.Iterate(opts), e.whole} }, opts)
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

// disk opens guarded engines, since what is in memory already outlasts Close.
type disk struct {
	*memory.Disk
	whole *sync.Map
}

func (d disk) Open(t testing.TB) engine.Engine {
	e, err := d.Disk.Open()
	if err != nil {
		t.Fatal(err)
	}
	return safeclose.New(shortened{e, limits{head: 1, group: 256 << 10}, d.whole})
}

func TestEngineOfLongKeys(t *testing.T) {
	enginetest.Run(t, func(testing.TB) enginetest.Disk { return disk{memory.NewDisk(), &sync.Map{}} })
}

// keys that an engine alone would refuse, in order, many with the same head.
func keys() [][]byte {
	head := bytes.Repeat([]byte{'k'}, HeadBytes)
	all := [][]byte{[]byte("a"), head}
	for i := range 40 {
		all = append(all, append(bytes.Clone(head), fmt.Sprintf("%03d%s", i, make([]byte, 20_000))...))
	}
	return append(all, []byte("l"), bytes.Repeat([]byte{0xff}, 1<<20))
}

func TestGroupsLargerThanMemoryAreInOrder(t *testing.T) {
	e, want := shortened{memory.New(), limits{head: HeadBytes, group: 100_000}, &sync.Map{}}, keys()
	rows := rowsOf(want)
	if err := e.Engine.Commit(engine.Position{Stamp: 1}, rows); !errors.Is(err, engine.ErrTooLarge) {
		t.Fatalf("the engine alone: %v", err)
	}
	if err := e.Commit(engine.Position{Stamp: 1}, rows); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, e, want)
}

func TestFormat1HoldsTheRestOfTheKeyInTheValue(t *testing.T) {
	e, want := Format1{memory.New()}, keys()
	rows := rowsOf(want[:len(want)-1]) // the last key's rest exceeds engine.ValueBytesMax
	for i, r := range rows {
		if len(r.Key) > HeadBytes {
			rest := r.Key[HeadBytes:]
			rows[i].Key, rows[i].Value = Short(r.Key), slices.Concat(binary.AppendUvarint(nil, uint64(len(rest))), rest, r.Value)
		}
	}
	if err := e.Engine.Commit(engine.Position{Stamp: 1}, rows); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, e, want[:len(rows)])
	if v, _, err := e.Get(want[5], 1); err != nil || string(v) != "k" {
		t.Errorf("get a long key: %.20q, %v", v, err)
	}
	for name, value := range map[string][]byte{"empty": nil, "truncated": rows[5].Value[:100], "another key's": rows[6].Value} {
		if err := e.Engine.Commit(engine.Position{Stamp: 1}, []engine.Row{{Key: Short(want[5]), Value: value, Stamp: 1}}); err != nil {
			t.Fatal(err)
		}
		if _, _, err := e.Get(want[5], 1); !errors.Is(err, engine.ErrCorrupt) {
			t.Errorf("%s value: %v, want corruption", name, err)
		}
	}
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
	for _, reverse := range []bool{false, true} {
		it := e.Iterate(engine.IterOptions{At: 1, KeysOnly: true, Reverse: reverse})
		var got [][]byte
		for it.Next() {
			got = append(got, it.Row().Key)
		}
		if err := it.Err(); err != nil {
			t.Fatal(err)
		}
		it.Close()
		if reverse {
			slices.Reverse(got)
		}
		if !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("%d keys, want %d in their order (reverse %v)", len(got), len(want), reverse)
		}
	}
}
