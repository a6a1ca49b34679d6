package rowstore

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/badger"
	"github.com/quartet-kv/quartet/stored/internal/engine/longkey"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/engine/pebble"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// model is the plainest row store: all versions of all rows. The revision of a stamp is its number.
type model struct {
	versions map[string][]engine.Row // oldest first
	stamp    engine.Stamp
	floor    engine.Stamp // reads below it are not checked
	// bookkeepingFloor is the same for the bookkeeping rows, if it is above floor.
	bookkeepingFloor engine.Stamp
}

func (m *model) truncated(at engine.Stamp) *model {
	c := &model{versions: make(map[string][]engine.Row), stamp: at, floor: m.floor, bookkeepingFloor: m.bookkeepingFloor}
	for key, versions := range m.versions {
		c.versions[key] = slices.DeleteFunc(slices.Clone(versions), func(r engine.Row) bool { return r.Stamp > at })
	}
	return c
}

func (m *model) get(key string, at engine.Stamp) (found engine.Row) {
	for _, r := range m.versions[key] {
		if r.Stamp <= at {
			found = r
		}
	}
	return found
}

// existing returns the rows of [lower, upper) at a stamp, without tombstones.
func (m *model) existing(lower, upper string, at engine.Stamp) (rows []engine.Row) {
	for _, key := range slices.Sorted(maps.Keys(m.versions)) {
		if r := m.get(key, at); key >= lower && key < upper && len(r.Value) > 0 {
			rows = append(rows, r)
		}
	}
	return rows
}

// fixture is a store beside its model.
type fixture struct {
	// lying is true if the engine returns wrong rows, which GetUnverified is allowed to believe.
	lying bool

	*model
	t      testing.TB
	random *rand.Rand
	config Config
	store  *Store
	// longKeys makes some keys longer than an engine takes.
	longKeys bool
	// bookkeeping adds a bookkeeping row to each revision, and makes step purge these rows.
	bookkeeping bool
	// tight makes some rewrites lack the room for some segments.
	tight bool
}

// bookkeepingPrefixes lie on both sides of the users' keys.
var bookkeepingPrefixes = []byte{row.PrefixAttachment, row.PrefixLease}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func proceed() error { return nil }

func ampleRoom() int64 { return 1 << 40 }

var discard = slog.New(slog.DiscardHandler)

func onMemory() Config {
	return Config{FS: vfs.NewMem(), Dir: "/store", OpenIndex: func(string, func(error)) (engine.Engine, error) { return memory.New(), nil }}
}

func onPebble(disk vfs.FS) Config {
	return Config{FS: disk, Dir: "/store", OpenIndex: func(dir string, _ func(error)) (engine.Engine, error) {
		return pebble.Open(dir, pebble.Config{MemtableBytes: 256 << 10, CacheBytes: 1 << 20, FS: disk}, discard)
	}}
}

func onBadger(t testing.TB) Config {
	return Config{FS: filesys.OS(), Dir: t.TempDir(), OpenIndex: func(dir string, _ func(error)) (engine.Engine, error) {
		return badger.Open(dir, badger.SmallConfig(), discard)
	}}
}

// small makes blocks, segments and lookup tables so small that a short test has many of them.
func small(c Config) Config {
	c.BufferBytes, c.LookupBytes, c.SegmentBytes, c.BlockRows = 16<<10, 512, 8<<10, 4
	return c
}

func newFixture(t testing.TB, seed uint64, c Config) *fixture {
	f := &fixture{model: &model{versions: make(map[string][]engine.Row)}, t: t, random: rand.New(rand.NewPCG(seed, 0)), config: c}
	must(t, Create(c.FS, c.Dir))
	root, err := c.FS.OpenDir(c.FS.PathDir(c.Dir))
	must(t, err)
	must(t, errors.Join(root.Sync(), root.Close()))
	f.open()
	t.Cleanup(func() { f.store.Close() })
	return f
}

func (f *fixture) open() {
	f.t.Helper()
	s, err := Open(f.config)
	must(f.t, err)
	must(f.t, s.Replay(func(int64, int64) error { return nil }))
	f.store, f.model = s, f.truncated(s.Synced().Stamp)
}

func (f *fixture) rebuild() {
	f.t.Helper()
	_ = f.store.Close() // it may have failed
	must(f.t, DropIndex(f.config.FS, f.config.Dir))
	f.open()
}

// key draws a user's key. A few keys get most of the versions, and some are prefixes of others.
func (f *fixture) key() []byte {
	switch n := f.random.IntN(100); {
	case n < 25:
		return []byte{'m', byte('0' + n%2)}
	case n == 99 && f.longKeys:
		return fmt.Appendf(bytes.Repeat([]byte{'l'}, int(longkey.OldHead)), "%d", f.random.IntN(4))
	}
	key := []byte{byte('a' + f.random.IntN(26))}
	for range f.random.IntN(3) {
		key = append(key, "\x00a\xff"[f.random.IntN(3)])
	}
	return key
}

// value draws a user's value. Some are large enough for their block to be compressed.
func (f *fixture) value() []byte {
	if f.random.IntN(20) == 0 {
		return bytes.Repeat(fmt.Append(nil, "stamp ", f.stamp), 80)
	}
	return make([]byte, f.random.IntN(200))
}

// noise returns bytes that do not compress.
func (f *fixture) noise(size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(f.random.Uint32())
	}
	return b
}

// write appends n revisions.
func (f *fixture) write(n int) {
	f.t.Helper()
	for range n {
		must(f.t, f.writeRevision())
	}
}

func (f *fixture) writeRevision() error {
	f.stamp++
	h := row.History{Stamp: uint64(f.stamp)}
	var rows []engine.Row
	for range 1 + f.random.IntN(4) {
		key := f.key()
		if slices.ContainsFunc(h.Changes, func(c row.Change) bool { return bytes.Equal(c.Key, key) }) {
			continue
		}
		r := engine.Row{Key: row.Key(key), Stamp: f.stamp}
		if len(f.get(string(r.Key), f.stamp).Value) == 0 || f.random.IntN(3) > 0 {
			r.Value = kv.Encode(&keyspace.Item{Key: key, Value: f.value(), Create: 1, Mod: int64(f.stamp), Version: 1})
		}
		rows, h.Changes = append(rows, r), append(h.Changes, row.Change{Key: key, Delete: r.Value == nil})
	}
	if f.bookkeeping {
		r := engine.Row{Key: append([]byte{bookkeepingPrefixes[f.random.IntN(len(bookkeepingPrefixes))]}, f.key()...), Stamp: f.stamp}
		if len(f.get(string(r.Key), f.stamp).Value) == 0 || f.random.IntN(2) > 0 {
			r.Value = fmt.Append(nil, f.stamp)
		}
		rows = append(rows, r)
	}
	for _, r := range append(rows, engine.Row{Key: row.HistoryKey(int64(f.stamp)), Value: h.Encode(), Stamp: f.stamp}) {
		f.versions[string(r.Key)] = append(f.versions[string(r.Key)], r)
		if err := f.store.Append(r); err != nil {
			return err
		}
	}
	return nil
}

func (f *fixture) checkpoint() {
	f.t.Helper()
	must(f.t, f.store.Checkpoint(engine.Position{Stamp: f.stamp}))
}

// readable draws a stamp that can be read, and often the present one.
func (f *fixture) readable() engine.Stamp {
	return min(f.stamp, f.floor+engine.Stamp(f.random.Uint64N(uint64(f.stamp-f.floor)*3/2+1)))
}

// compact raises the floor and reclaims space. It interrupts the work at the given call of proceed.
func (f *fixture) compact(floor engine.Stamp, stopAt int) error {
	f.floor = floor
	return f.reclaim(f.store.Purge, floor, stopAt)
}

// reclaim purges to a floor and rewrites the segments. It interrupts the work at the given call of proceed.
func (f *fixture) reclaim(purge func(engine.Stamp, func() error) (int64, error), floor engine.Stamp, stopAt int) error {
	stop := errors.New("stop")
	proceed := func() error {
		if stopAt--; stopAt == 0 {
			return stop
		}
		return nil
	}
	_, err := purge(floor, proceed)
	if err == nil {
		err = f.store.Seal()
	}
	if err == nil {
		room := ampleRoom
		if f.tight && f.random.IntN(2) == 0 {
			bytes := f.random.Int64N(f.config.SegmentBytes)
			room = func() int64 { return bytes }
		}
		err = f.store.Collect(int64(f.floor), room, proceed)
	}
	if errors.Is(err, stop) || errors.Is(err, ErrNoRoom) {
		return nil
	}
	return err
}

func describe(rows []engine.Row) string {
	var b strings.Builder
	for _, r := range rows {
		fmt.Fprintf(&b, "%.8q+%d@%d=%d ", r.Key, len(r.Key), r.Stamp, len(r.Value))
	}
	return b.String()
}

func sameRow(a, b engine.Row) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) && a.Stamp == b.Stamp
}

// collect returns the rows of an iterator that keep accepts.
func collect(it engine.Iterator, keep func(engine.Row) bool) (rows []engine.Row, err error) {
	defer it.Close()
	for it.Next() {
		if keep(it.Row()) {
			rows = append(rows, it.Row())
		}
	}
	return rows, it.Err()
}

func exists(r engine.Row) bool { return len(r.Value) > 0 }

// The checks fail the test for a wrong result, and return the store's error.

func (f *fixture) checkGet(key []byte, at engine.Stamp) error {
	f.t.Helper()
	value, stamp, err := f.store.Get(key, at)
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		return err
	}
	if want := f.get(string(key), at); (err == nil) != exists(want) || err == nil && (!bytes.Equal(value, want.Value) || stamp != want.Stamp) {
		f.t.Fatalf("Get %.20q at %d returned %d bytes at %d and %v, want %s", key, at, len(value), stamp, err, describe([]engine.Row{want}))
	}
	replaced, _, replacedErr := f.store.GetReplaced(key, at)
	if replacedErr != nil && !errors.Is(replacedErr, engine.ErrNotFound) {
		return replacedErr
	}
	if !bytes.Equal(replaced, value) {
		f.t.Fatalf("GetReplaced %.20q at %d returned %d bytes, want %d", key, at, len(replaced), len(value))
	}
	if got := f.store.GetUnverified(key, at); err == nil && !f.lying && !isHistory(key) && !bytes.Equal(got, value) && f.store.Err() == nil {
		f.t.Fatalf("GetUnverified %.20q at %d returned %d bytes, want %d", key, at, len(got), len(value))
	}
	return nil
}

func (f *fixture) checkRange(lower, upper []byte, at engine.Stamp) error {
	f.t.Helper()
	want := f.existing(string(lower), string(upper), at)
	got, err := collect(f.store.Iterate(engine.IterOptions{Lower: lower, Upper: upper, At: at}), exists)
	if len(got) > len(want) || !slices.EqualFunc(got, want[:len(got)], sameRow) || err == nil && len(got) != len(want) {
		f.t.Fatalf("[%.20q, %.20q) at %d, floor %d: %v\n got %s\nwant %s", lower, upper, at, f.floor, err, describe(got), describe(want))
	}
	if err != nil {
		return err
	}
	got, err = collect(f.store.Batched(engine.IterOptions{Lower: lower, Upper: upper, At: at}), func(engine.Row) bool { return true })
	if len(got) > len(want) || !slices.EqualFunc(got, want[:len(got)], sameRow) || err == nil && len(got) != len(want) {
		f.t.Fatalf("batches of [%.20q, %.20q) at %d: %v\n got %s\nwant %s", lower, upper, at, err, describe(got), describe(want))
	}
	if err != nil {
		return err
	}
	keys := 0
	if err := f.store.Keys(lower, upper, at, func([]byte) bool { keys++; return true }); err != nil {
		return err
	}
	if keys != len(want) {
		f.t.Fatalf("[%.20q, %.20q) at %d has %d keys, want %d", lower, upper, at, keys, len(want))
	}
	return nil
}

// checkVersions checks the versions of a range from the floor on.
func (f *fixture) checkVersions(lower, upper []byte, at engine.Stamp) error {
	f.t.Helper()
	var want []engine.Row
	for _, key := range slices.Sorted(maps.Keys(f.versions)) {
		for _, r := range slices.Backward(f.versions[key]) {
			if key >= string(lower) && key < string(upper) && r.Stamp >= f.floor && r.Stamp <= at {
				want = append(want, r)
			}
		}
	}
	it := f.store.Iterate(engine.IterOptions{Lower: lower, Upper: upper, At: at, AllVersions: true})
	got, err := collect(it, func(r engine.Row) bool { return r.Stamp >= f.floor })
	if err == nil && !slices.EqualFunc(got, want, sameRow) {
		f.t.Fatalf("versions of [%.20q, %.20q) at %d, floor %d:\n got %s\nwant %s", lower, upper, at, f.floor, describe(got), describe(want))
	}
	return err
}

func (f *fixture) checkHistory(first engine.Stamp) error {
	f.t.Helper()
	h := f.store.History(int64(first), int64(f.stamp), func([]byte) bool { return true })
	defer h.Close()
	for stamp := max(first, 1); stamp <= f.stamp; stamp++ {
		if !h.Next() && h.Err() != nil {
			return h.Err()
		}
		if !sameRow(h.Row(), f.get(string(row.HistoryKey(int64(stamp))), stamp)) {
			f.t.Fatalf("the history from %d returned %s for revision %d", first, describe([]engine.Row{h.Row()}), stamp)
		}
		record, err := row.DecodeHistory(h.Row().Value)
		must(f.t, err)
		for _, c := range record.Changes {
			if !bytes.Equal(h.Value(c.Key), f.get(string(row.Key(c.Key)), stamp).Value) {
				f.t.Fatalf("revision %d has a wrong value for %.20q", stamp, c.Key)
			}
		}
	}
	return nil
}

var allKeys = [2][]byte{{row.PrefixKey}, {row.PrefixKey + 1}}

// checkSome does random reads.
func (f *fixture) checkSome() error {
	f.t.Helper()
	for range 10 {
		if err := f.checkGet(row.Key(f.key()), f.readable()); err != nil {
			return err
		}
	}
	return errors.Join(
		f.checkRange(row.Key(f.key()), row.Key(f.key()), f.readable()),
		f.checkVersions(row.Key(f.key()), row.Key(f.key()), f.readable()),
		f.checkGet(row.HistoryKey(int64(f.readable())), f.stamp),
	)
}

func (f *fixture) checkAll() {
	f.t.Helper()
	for _, at := range []engine.Stamp{f.floor, f.readable(), f.stamp} {
		must(f.t, f.checkRange(allKeys[0], allKeys[1], at))
	}
	must(f.t, f.checkVersions(allKeys[0], allKeys[1], f.stamp))
	for _, prefix := range bookkeepingPrefixes {
		for _, at := range []engine.Stamp{max(f.floor, f.bookkeepingFloor), f.stamp} {
			must(f.t, f.checkRange([]byte{prefix}, []byte{prefix + 1}, at))
			must(f.t, f.checkGet([]byte{prefix, 'm', '0'}, at))
		}
	}
	must(f.t, f.checkHistory(f.readable()))
	must(f.t, f.checkSome())
	must(f.t, f.store.Scrub(func(int) error { return nil }))
}

// step does one random operation, and returns the store's error.
func (f *fixture) step() error {
	f.t.Helper()
	switch n := f.random.IntN(10); {
	case n < 4:
		for range f.random.IntN(60) {
			if err := f.writeRevision(); err != nil {
				return err
			}
		}
	case n < 8: // reads and writes go on during a checkpoint
		c, err := f.store.Begin(engine.Position{Stamp: f.stamp})
		if err == nil {
			err = errors.Join(f.writeRevision(), f.checkSome(), c.Sync())
		}
		if err == nil {
			err = c.Finish()
		}
		return err
	case f.bookkeeping && n == 8:
		f.bookkeepingFloor = f.store.Synced().Stamp
		return f.reclaim(f.store.PurgeBookkeeping, f.bookkeepingFloor, f.random.IntN(6))
	default:
		if synced := f.store.Synced().Stamp; synced >= f.floor {
			return f.compact(f.floor+engine.Stamp(f.random.Uint64N(uint64(synced-f.floor)+1)), f.random.IntN(6))
		}
	}
	return nil
}
