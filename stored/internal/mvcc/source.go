package mvcc

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/invariant"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// Snapshot is the Source of one revision. One that was made for the present
// takes the revision of whatever it reads first. It is used by one goroutine
// and holds nothing between calls.
type Snapshot struct {
	state    *State
	ctx      context.Context // nil if nothing cancels the reads
	revision int64           // 0 until it is fixed
	stamp    engine.Stamp
	stamped  bool
	steps    *int // keys that may still be walked; nil is any number
	inMemory bool // reading the row store is not allowed
	noValues bool // items may lack their values
	sorting  bool // the items of Ascend may lack their values
	kept     bool // the caller keeps all items of Ascend, so their bytes count as steps
	// buffer is the memory for the next value. If transient is true, the value after it overwrites it.
	buffer    []byte
	transient bool
	// applying is true for the state machine, whose reads do not fill the value cache.
	applying bool
	// missed are the items that Finish offers to the value cache.
	missed      []keyspace.Item
	missedBytes int
}

// missedBytesMax limits the items that wait for Finish. Further items are offered at once.
const missedBytesMax = 1 << 20

// keptBytesPerStep is the length of kept keys and values that counts as one more step.
const keptBytesPerStep = 512

// keptValueBytesMax is the length up to which an item keeps a value that may not be needed. A second read would cost more.
const keptValueBytesMax = 32

// ErrLongWalk ends a read of a Snapshot that has used up its steps.
var ErrLongWalk = errors.New("mvcc: too many keys to scan")

// Within has the Snapshot count the keys that it walks off steps, which several may share.
func (s *Snapshot) Within(steps *int) *Snapshot {
	s.steps = steps
	return s
}

// Until ends the Snapshot's reads with ctx.
func (s *Snapshot) Until(ctx context.Context) *Snapshot {
	s.ctx = ctx
	return s
}

// Err returns the error that ends the Snapshot's reads, or nil if they may continue. It also ends a sort in kv.Range.
func (s *Snapshot) Err() error {
	if s.steps != nil && *s.steps < 0 {
		return ErrLongWalk
	}
	if s.ctx == nil {
		return nil
	}
	return s.ctx.Err()
}

// ErrNotInMemory ends a read that needs the row store, if the Snapshot is restricted to memory.
var ErrNotInMemory = errors.New("mvcc: the read needs the row store")

// InMemory sets whether the Snapshot is restricted to the keyspace, so that it never waits for the disk.
func (s *Snapshot) InMemory(only bool) *Snapshot {
	s.inMemory = only
	return s
}

// For prepares the Snapshot for a range. If the range needs no values, the Snapshot reads none for the keys that
// the keyspace has. A range that is sorted or filtered gets only the values of its result.
func (s *Snapshot) For(r *etcdserverpb.RangeRequest) *Snapshot {
	byValue := r.SortTarget == etcdserverpb.RangeRequest_VALUE
	s.noValues, s.sorting = r.CountOnly || r.KeysOnly && !byValue, !kv.InKeyOrder(r) && !byValue
	s.kept = !kv.InKeyOrder(r)
	return s
}

// WithoutValues returns a Snapshot of the same revision whose items may lack their values. See kv.Holds.
func (s *Snapshot) WithoutValues() kv.Source {
	s.Revision()
	bare := *s
	bare.noValues = true
	return &bare
}

// Finish offers the values that a Snapshot with limited steps has read to the value cache. A read that exceeds its
// limits does not call Finish, because its repetition would make the values look hot.
func (s *Snapshot) Finish() {
	for i := range s.missed {
		s.state.Keyspace.Offer(&s.missed[i])
	}
}

// Transient lets the Snapshot reuse the memory of an item's value for the next item.
func (s *Snapshot) Transient() *Snapshot {
	s.transient = true
	return s
}

// Into makes the Snapshot read values into buffer for as long as they fit. Their items are valid until buffer is reused.
func (s *Snapshot) Into(buffer []byte) *Snapshot {
	s.buffer = buffer
	return s
}

// walk takes n steps, and reports whether the walk may continue. Otherwise Err has the reason.
func (s *Snapshot) walk(n int) bool {
	if s.steps != nil {
		*s.steps -= n
	}
	return s.Err() == nil
}

// keep takes the steps for the bytes of an item, if the caller keeps it. It returns false like walk.
func (s *Snapshot) keep(it *keyspace.Item) bool {
	return !s.kept || s.walk((len(it.Key)+len(it.Value))/keptBytesPerStep)
}

// At returns the Snapshot of a revision that exists; 0 is the present one.
func (s *State) At(revision int64) *Snapshot { return &Snapshot{state: s, revision: revision} }

// Applying returns the Snapshot that the command with a stamp reads.
func (s *State) Applying(stamp engine.Stamp) *Snapshot {
	return &Snapshot{state: s, revision: s.Keyspace.Revision(), stamp: stamp, stamped: true, applying: true}
}

// Revision of the snapshot. It is fixed by the first read, or by asking.
func (s *Snapshot) Revision() int64 {
	if s.revision == 0 {
		s.fix()
	}
	return s.revision
}

// fix takes the present view's revision.
func (s *Snapshot) fix() {
	v := s.state.View()
	s.revision, s.stamp, s.stamped = v.Revision, v.Stamp, true
}

// Get implements kv.Source.
func (s *Snapshot) Get(key []byte) (keyspace.Item, error) {
	err := s.Err()
	if err != nil {
		return keyspace.Item{}, err
	}
	it, revision, known := s.state.Keyspace.Get(key)
	if known && s.revision == 0 {
		s.revision = revision
	}
	// An absent key without a Mod may have existed at an earlier revision.
	if !known || revision != s.revision && it.Mod == 0 {
		it, err = s.storedGet(s.state.Rows.Get, key)
		return *trim(&it, s.noValues), err
	}
	err = s.complete(&it, !s.noValues)
	return it, err
}

// trim omits the value of an item if unneeded is true, so that a caller who keeps the item does not keep its row. A key shares
// the memory of that row, and is therefore copied.
func trim(it *keyspace.Item, unneeded bool) *keyspace.Item {
	if unneeded && len(it.Value) > keptValueBytesMax {
		it.Key = bytes.Clone(it.Key)
		it.OmittedBytes = uint32(len(it.Value))
		it.ValueOmitted = true
		it.Value = nil
	}
	return it
}

// complete turns an item of the keyspace into the version at the Snapshot's revision. The item may lack its value
// unless withValue is true.
func (s *Snapshot) complete(it *keyspace.Item, withValue bool) (err error) {
	if it.Mod > s.revision || it.ValueOmitted && withValue && !s.readValue(it) {
		*it, err = s.storedGet(s.state.Rows.GetReplaced, it.Key)
		trim(it, !withValue)
	}
	return err
}

// readValue adds the value to an item that is still the newest version of its key, and offers it to the value
// cache. Unlike storedGet, it does not need the stamp of the revision. After any failure it returns false, and
// storedGet reports the error.
func (s *Snapshot) readValue(it *keyspace.Item) bool {
	if s.inMemory {
		return false
	}
	encoded, _, err := s.state.Rows.GetInto(s.buffer, row.Key(it.Key), math.MaxInt64)
	if err != nil {
		return false
	}
	if s.transient {
		s.buffer = encoded
	} else if len(encoded) <= len(s.buffer) {
		s.buffer = s.buffer[len(encoded):len(s.buffer):len(s.buffer)]
	} else {
		s.buffer = nil
	}
	newest, err := kv.Parse(encoded)
	if err != nil || newest.Mod != it.Mod {
		return false
	}
	it.Value = newest.Value
	it.ValueOmitted = false
	it.OmittedBytes = 0
	switch {
	case s.applying:
	case s.steps != nil && s.missedBytes < missedBytesMax:
		s.missedBytes += len(encoded)
		s.missed = append(s.missed, *it)
	default:
		s.state.Keyspace.Offer(it)
	}
	return true
}

// chunkKeys is the number of keys that Ascend copies under one lock of the keyspace. Each write waits for the readers
// that hold the lock, and all new readers wait for that write.
const chunkKeys = 32

// Ascend implements Source. If the caller wants all items, and a whole chunk of keys has changed since the Snapshot's
// revision, more changed keys probably follow, and ascendChanged reads them.
func (s *Snapshot) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	wantsAll := want <= 0
	if want <= 0 || want > chunkKeys {
		want = chunkKeys
	}
	items := make([]keyspace.Item, 0, want)
	for {
		chunk, revision, more, known := s.state.Keyspace.Chunk(lo, hi, s.revision, want, items[:0])
		if !known {
			return s.storedAscend(s.state.Rows.Existing, lo, hi, each)
		}
		if s.revision == 0 {
			s.revision = revision
		}
		if wantsAll && more && !slices.ContainsFunc(chunk, func(it keyspace.Item) bool { return it.Mod <= s.revision }) {
			rest, err := s.ascendChanged(lo, hi, each)
			if err != nil || rest == nil {
				return err
			}
			lo = rest
			continue
		}
		if !s.walk(len(chunk)) {
			return s.Err()
		}
		var it keyspace.Item // a copy, so that the chunk does not keep the values in memory
		for _, it = range chunk {
			if err := s.complete(&it, !s.noValues && !s.sorting); err != nil {
				return err
			}
			fits := s.keep(&it)
			if !fits {
				return s.Err()
			}
			if it.Exists() && !each(&it) {
				return nil
			}
		}
		if !more || len(chunk) == 0 {
			return nil
		}
		lo = after(chunk[len(chunk)-1].Key)
		items, want = chunk, chunkKeys
	}
}

// ascendChanged walks changed keys in the row store, which reads their values in batches. It looks up one key of each chunk
// in the keyspace, and stops if that key is unchanged, because the keyspace serves such keys at less cost. rest is where
// the walk must continue, or nil if the walk has ended.
func (s *Snapshot) ascendChanged(lo, hi []byte, each func(*keyspace.Item) bool) (rest []byte, err error) {
	n := 0
	err = s.storedAscend(s.state.Rows.Batched, lo, hi, func(it *keyspace.Item) bool {
		key := it.Key
		if !each(it) {
			return false
		}
		n++
		if n%chunkKeys != 0 {
			return true
		}
		newest, _, _ := s.state.Keyspace.Get(key) // an unknown key does not exist
		if newest.Exists() && newest.Mod <= s.revision {
			rest = after(key)
		}
		return rest == nil
	})
	return rest, err
}

// Count implements Source.
func (s *Snapshot) Count(lo, hi []byte) (int64, error) {
	counted := s.state.Keyspace.Count(lo, hi, s.revision)
	if s.revision == 0 {
		s.revision = counted.Revision
	}
	n, err := s.countRest(counted, lo, hi)
	if invariant.On && err == nil {
		walked, err := s.state.At(s.revision).walkCount(lo, hi)
		invariant.Check(err != nil || walked == n, "counted %d keys of [%q, %q) at revision %d, the row store %d", n, lo, hi, s.revision, walked)
	}
	return n, err
}

// countRest adds the keys of [lo, hi) that the keyspace has not counted.
func (s *Snapshot) countRest(c keyspace.Counted, lo, hi []byte) (n int64, err error) {
	n = c.N
	for _, rest := range [][2][]byte{{lo, c.From}, {c.To, hi}} {
		from, to := rest[0], rest[1]
		if from == nil || to != nil && bytes.Compare(from, to) >= 0 {
			continue // nothing beyond an unbounded To, or an empty rest
		}
		walked, err := s.walkCount(from, to)
		if err != nil {
			return 0, err
		}
		n += walked
	}
	return n, nil
}

func (s *Snapshot) walkCount(lo, hi []byte) (n int64, err error) {
	if err := s.locate(); err != nil {
		return 0, err
	}
	err = s.state.Rows.Count(row.Key(lo), upperRow(hi), s.stamp, func() bool { n++; return s.walk(1) })
	return n, cmp.Or(err, s.Err())
}

// location is the stamp of a revision. State keeps the last one, because all pages of a list read one revision.
type location struct {
	revision int64
	stamp    engine.Stamp
}

// locate finds the stamp of the revision. It precedes every read of the row store.
func (s *Snapshot) locate() error {
	if s.inMemory {
		return ErrNotInMemory
	}
	if s.revision == 0 {
		s.fix()
	}
	if s.stamped {
		return nil
	}
	last := s.state.located.Load()
	if last == nil || last.revision != s.revision {
		stamp, err := s.state.StampOf(s.revision)
		if err != nil {
			return err
		}
		last = &location{s.revision, stamp}
		s.state.located.Store(last)
	}
	s.stamp = last.stamp
	s.stamped = true
	return nil
}

func (s *Snapshot) storedGet(get getter, key []byte) (keyspace.Item, error) {
	err := s.locate()
	if err != nil {
		return keyspace.Item{}, err
	}
	return StoredGet(get, key, s.stamp)
}

// storedAscend is Ascend without the keyspace.
func (s *Snapshot) storedAscend(walk walker, lo, hi []byte, each func(*keyspace.Item) bool) error {
	if err := s.locate(); err != nil {
		return err
	}
	err := ascendRows(walk, lo, hi, s.stamp, func(it *keyspace.Item) bool {
		return s.walk(1) && s.keep(it) && each(trim(it, s.noValues || s.sorting))
	})
	return cmp.Or(err, s.Err())
}

// getter is Get or GetReplaced of the row store.
type getter = func(key []byte, at engine.Stamp) ([]byte, engine.Stamp, error)

// walker is Existing or Batched of the row store.
type walker = func(engine.IterOptions) engine.Iterator

// StoredGet returns a key as the row store holds it at a stamp.
func StoredGet(get getter, key []byte, at engine.Stamp) (keyspace.Item, error) {
	rowKey := row.Key(key)
	value, _, err := get(rowKey, at)
	if errors.Is(err, engine.ErrNotFound) {
		return keyspace.Item{}, nil
	}
	if err != nil {
		return keyspace.Item{}, err
	}
	return parse(rowKey, value)
}

// StoredKeys calls each with the keys of [lo, hi) that exist at a stamp. It reads no values.
func StoredKeys(rows *rowstore.Store, lo, hi []byte, at engine.Stamp, each func(key []byte) bool) error {
	return rows.Keys(row.Key(lo), upperRow(hi), at, func(key []byte) bool { return each(key[1:]) })
}

// upperRow returns the end of the rows of the keys below hi.
func upperRow(hi []byte) []byte {
	if hi == nil {
		return []byte{row.PrefixKey + 1}
	}
	return row.Key(hi)
}

// StoredAscend walks the keys of [lo, hi) that exist at a stamp.
func StoredAscend(rows *rowstore.Store, lo, hi []byte, at engine.Stamp, each func(*keyspace.Item) bool) error {
	return ascendRows(rows.Existing, lo, hi, at, each)
}

func ascendRows(walk walker, lo, hi []byte, at engine.Stamp, each func(*keyspace.Item) bool) error {
	it := walk(engine.IterOptions{Lower: row.Key(lo), Upper: upperRow(hi), At: at})
	defer it.Close()
	for it.Next() {
		r := it.Row()
		item, err := parse(r.Key, r.Value)
		if err != nil {
			return err
		}
		if !each(&item) {
			return nil
		}
	}
	return it.Err()
}

func parse(key, value []byte) (keyspace.Item, error) {
	it, err := kv.Parse(value)
	if err != nil {
		return it, fmt.Errorf("%w: key row %q: %w", engine.ErrCorrupt, key, err)
	}
	return it, nil
}

// after is the smallest key above key.
func after(key []byte) []byte { return append(append(make([]byte, 0, len(key)+1), key...), 0) }
