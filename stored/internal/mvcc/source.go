package mvcc

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/services/invariant"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Snapshot is the Source of one revision. One that was made for the present
// takes the revision of whatever it reads first. It is used by one goroutine
// and holds nothing between calls.
type Snapshot struct {
	state    *State
	ctx      context.Context
	revision int64 // 0 until it is fixed
	stamp    engine.Stamp
	stamped  bool
	steps    *int           // keys that may still be walked; nil is any number
	cursor   *engine.Cursor // of the latest walk over the engine
}

// ErrLongWalk ends a read of a Snapshot that has used up its steps.
var ErrLongWalk = errors.New("mvcc: too many keys to walk")

// Within has the Snapshot count the keys that it walks off steps, which several may share.
func (s *Snapshot) Within(steps *int) *Snapshot {
	s.steps = steps
	return s
}

// Pause releases the engine's iterator. The callback of Ascend calls it before it waits.
func (s *Snapshot) Pause() {
	if s.cursor != nil {
		s.cursor.Pause()
	}
}

// walk takes n steps; false if there were not as many.
func (s *Snapshot) walk(n int) bool {
	if s.steps == nil {
		return true
	}
	*s.steps -= n
	return *s.steps >= 0
}

// At returns the Snapshot of a revision that exists; 0 is the present one. Its
// waits for the engine end with ctx (errs.ErrNotReady).
func (s *State) At(ctx context.Context, revision int64) *Snapshot {
	return &Snapshot{state: s, ctx: ctx, revision: revision}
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

// Get implements Source.
func (s *Snapshot) Get(key []byte) (keyspace.Item, error) {
	it, revision, known := s.state.Keyspace.Get(key)
	switch {
	case known && s.revision == 0:
		s.revision = revision
		return it, nil
	case known && (revision == s.revision || it.Mod != 0 && it.Mod <= s.revision):
		return it, nil
	}
	// Changed since, or gone for so long that nobody remembers when.
	return s.engineGet(key)
}

// Ascend implements Source.
func (s *Snapshot) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	if want <= 0 || want > keyspace.ChunkMax {
		want = keyspace.ChunkMax
	}
	items := make([]keyspace.Item, 0, min(want, 16))
	for {
		chunk, revision, more, known := s.state.Keyspace.Chunk(lo, hi, s.revision, want, items[:0])
		if !known {
			return s.engineAscend(lo, hi, each)
		}
		if s.revision == 0 {
			s.revision = revision
		}
		if !s.walk(len(chunk)) {
			return ErrLongWalk
		}
		for i := range chunk {
			it := &chunk[i]
			if it.Mod > s.revision {
				old, err := s.engineGet(it.Key)
				if err != nil {
					return err
				}
				it = &old
			}
			if it.Exists() && !each(it) {
				return nil
			}
		}
		if !more || len(chunk) == 0 {
			return nil
		}
		lo = after(chunk[len(chunk)-1].Key)
		items, want = chunk, keyspace.ChunkMax
	}
}

// Count implements Source.
func (s *Snapshot) Count(lo, hi []byte) (int64, error) {
	counted := s.state.Keyspace.Count(lo, hi, s.revision)
	if s.revision == 0 {
		s.revision = counted.Revision
	}
	n, err := CountRest(counted, lo, hi, s.walkCount)
	if invariant.On && err == nil && s.state.Committed().Revision >= s.revision {
		walked, err := s.state.At(s.ctx, s.revision).walkCount(lo, hi)
		invariant.Check(err != nil || walked == n, "counted %d keys of [%q, %q) at revision %d, the engine %d", n, lo, hi, s.revision, walked)
	}
	return n, err
}

// CountRest adds to what the keyspace counted of [lo, hi) what it left out.
func CountRest(c keyspace.Counted, lo, hi []byte, count func(lo, hi []byte) (int64, error)) (n int64, err error) {
	n = c.N
	for _, rest := range [][2][]byte{{lo, c.From}, {c.To, hi}} {
		from, to := rest[0], rest[1]
		if from == nil || to != nil && bytes.Compare(from, to) >= 0 {
			continue // nothing beyond an unbounded To, or an empty rest
		}
		walked, err := count(from, to)
		if err != nil {
			return 0, err
		}
		n += walked
	}
	return n, nil
}

func (s *Snapshot) walkCount(lo, hi []byte) (n int64, err error) {
	err = s.engineAscend(lo, hi, func(*keyspace.Item) bool { n++; return true })
	return n, err
}

// locate finds the stamp of the revision and waits until the engine holds it.
func (s *Snapshot) locate() error {
	if s.revision == 0 {
		s.fix()
	}
	if s.stamped {
		return s.state.WaitStamp(s.ctx, s.stamp)
	}
	stamp, err := s.state.StampOf(s.ctx, s.revision)
	if err != nil {
		return err
	}
	s.stamp, s.stamped = stamp, true
	return nil
}

func (s *Snapshot) engineGet(key []byte) (keyspace.Item, error) {
	if err := s.locate(); err != nil {
		return keyspace.Item{}, err
	}
	return EngineGet(s.state.Engine, key, s.stamp)
}

func (s *Snapshot) engineAscend(lo, hi []byte, each func(*keyspace.Item) bool) error {
	if err := s.locate(); err != nil {
		return err
	}
	s.cursor = keyCursor(s.state.Engine, lo, hi, s.stamp)
	err := s.state.ascendVerified(s.cursor, s.revision, lo, hi, func(it *keyspace.Item) bool { return s.walk(1) && each(it) })
	if err == nil && !s.walk(0) {
		return ErrLongWalk
	}
	return err
}

// EngineGet returns a key as the engine holds it at a stamp.
func EngineGet(e engine.Engine, key []byte, at engine.Stamp) (keyspace.Item, error) {
	value, _, err := e.Get(row.Key(key), at)
	if errors.Is(err, engine.ErrNotFound) || err == nil && len(value) == 0 {
		return keyspace.Item{}, nil
	}
	if err != nil {
		return keyspace.Item{}, err
	}
	return parse(row.Key(key), value)
}

// EngineAscend walks the existing keys as the engine holds them at a stamp.
func EngineAscend(e engine.Engine, lo, hi []byte, at engine.Stamp, each func(*keyspace.Item) bool) error {
	return ascend(keyCursor(e, lo, hi, at), each)
}

// keyCursor returns a cursor over the rows of the keys in [lo, hi).
func keyCursor(e engine.Engine, lo, hi []byte, at engine.Stamp) *engine.Cursor {
	upper := []byte{row.PrefixKey + 1}
	if hi != nil {
		upper = row.Key(hi)
	}
	return engine.NewCursor(e, engine.IterOptions{Lower: row.Key(lo), Upper: upper, At: at})
}

// ascend calls each with the existing keys of a keyCursor, and closes it.
func ascend(it *engine.Cursor, each func(*keyspace.Item) bool) error {
	defer it.Close()
	for it.Next() {
		r := it.Row()
		if len(r.Value) == 0 {
			continue // a tombstone
		}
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
