package longkey

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/enginetest"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/guard"
)

// wholeKeys maps shortened keys to whole ones, as the segments of a store do.
type wholeKeys struct {
	mu   sync.RWMutex
	keys map[string][]byte
}

func newWholeKeys() *wholeKeys { return &wholeKeys{keys: make(map[string][]byte)} }

func (w *wholeKeys) set(short, whole []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.keys[string(short)] = whole
}

func (w *wholeKeys) resolve(r engine.Row) (engine.Row, bool, error) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	r.Key = w.keys[string(r.Key)]
	return r, r.Key != nil, nil
}

// recording is an Engine that records the keys of its commits for its Resolver.
type recording struct {
	*Engine
	keys *wholeKeys
}

func (e recording) Commit(pos engine.Position, rows []engine.Row) error {
	for _, r := range rows {
		e.keys.set(e.short(r.Key), bytes.Clone(r.Key))
	}
	return e.Engine.Commit(pos, rows)
}

// small is a disk whose engines take keys of a byte: all others are long. They are guarded,
// since what is in memory already outlasts Close.
type small struct {
	*memory.Disk
	keys *wholeKeys
}

func (d small) Open(t testing.TB) engine.Engine {
	e, err := d.Disk.Open()
	if err != nil {
		t.Fatal(err)
	}
	return guard.New(recording{&Engine{Engine: e, resolve: d.keys.resolve, head: 1, group: 256 << 10}, d.keys})
}

func TestEngineOfLongKeys(t *testing.T) {
	enginetest.Run(t, func(testing.TB) enginetest.Disk { return small{memory.NewDisk(), newWholeKeys()} })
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

func TestLongKeysOnBadger(t *testing.T) {
	dir, whole := t.TempDir(), newWholeKeys()
	e := open(t, dir, whole)
	want := keys()
	rows := rowsOf(want)
	slices.Reverse(rows)
	if err := e.Engine.Engine.Commit(engine.Position{Stamp: 1}, rows); !errors.Is(err, engine.ErrTooLarge) {
		t.Fatalf("the engine alone: %v", err)
	}
	if err := e.Commit(engine.Position{Stamp: 1}, rows); err != nil {
		t.Fatal(err)
	}
	if _, err := e.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	e = open(t, dir, whole)
	defer e.Close()
	wantKeys(t, e, want)
	for _, k := range want {
		if v, _, err := e.Get(k, 1); err != nil || !bytes.Equal(v, k[:1]) {
			t.Errorf("get a key of %d bytes: %q, %v", len(k), v, err)
		}
	}
	if _, _, err := e.Get(append(bytes.Clone(want[5]), 0), 1); !errors.Is(err, engine.ErrNotFound) {
		t.Errorf("get a key that is not there: %v", err)
	}

	// The Resolver of a store does not find the key of a row whose record was collected.
	whole.set(e.short(want[5]), nil)
	if _, _, err := e.Get(want[5], 1); !errors.Is(err, engine.ErrNotFound) {
		t.Errorf("get a key that is not resolved: %v", err)
	}
	wantKeys(t, e, slices.Delete(want, 5, 6))
}

func TestFormat1HoldsTheRestOfTheKeyInTheValue(t *testing.T) {
	e, want := New(memory.New(), Format1), keys()
	rows := rowsOf(want[:len(want)-1]) // the last key's rest exceeds engine.ValueBytesMax
	for i, r := range rows {
		if len(r.Key) > HeadBytes {
			rest := r.Key[HeadBytes:]
			rows[i].Value = slices.Concat(binary.AppendUvarint(nil, uint64(len(rest))), rest, r.Value)
		}
	}
	if err := e.Commit(engine.Position{Stamp: 1}, rows); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, e, want[:len(rows)])
	if v, _, err := e.Get(want[5], 1); err != nil || string(v) != "k" {
		t.Errorf("get a long key: %.20q, %v", v, err)
	}
	for name, value := range map[string][]byte{"empty": nil, "truncated": rows[5].Value[:100], "another key's": rows[6].Value} {
		if err := e.Commit(engine.Position{Stamp: 1}, []engine.Row{{Key: want[5], Value: value, Stamp: 1}}); err != nil {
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

func open(t *testing.T, dir string, whole *wholeKeys) recording {
	t.Helper()
	e, err := badger.Open(dir, badger.SmallConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	long := New(e, whole.resolve)
	long.group = 100_000 // a few keys
	return recording{long, whole}
}

func wantKeys(t *testing.T, e engine.Engine, want [][]byte) {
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
