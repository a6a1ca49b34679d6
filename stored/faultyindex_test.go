package stored_test

import (
	"bytes"
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// faultKind is a way in which an engine returns wrong rows without an error.
type faultKind string

const (
	dropRow      faultKind = "a dropped row"
	dropRange    faultKind = "a dropped key range"
	reviveRow    faultKind = "a revived row"
	olderVersion faultKind = "an older version"
	earlyEnd     faultKind = "an early end of an iterator"
)

var faultKinds = []faultKind{dropRow, dropRange, reviveRow, olderVersion, earlyEnd}

// fault is one misbehaviour of an index.
type fault struct {
	kind   faultKind
	victim engine.Row
	older  engine.Row // the version before the victim, for olderVersion
	end    []byte     // of the range that begins at the victim, for dropRange
	fired  atomic.Bool
}

// alter returns what a faulty iterator yields in place of rows.
func (f *fault) alter(rows []engine.Row, opts engine.IterOptions) []engine.Row {
	i, found := slices.BinarySearchFunc(rows, f.victim, func(a, b engine.Row) int {
		return cmp.Or(bytes.Compare(a.Key, b.Key), cmp.Compare(b.Stamp, a.Stamp))
	})
	key := f.victim.Key
	covered := bytes.Compare(opts.Lower, key) <= 0 && (opts.Upper == nil || bytes.Compare(key, opts.Upper) < 0) && f.victim.Stamp <= opts.At
	switch {
	case f.kind == dropRow && found:
		rows = slices.Delete(rows, i, i+1)
	case f.kind == dropRange && slices.ContainsFunc(rows, f.inRange):
		rows = slices.DeleteFunc(rows, f.inRange)
	case f.kind == reviveRow && covered && !found:
		rows = slices.Insert(rows, i, f.victim)
	case f.kind == olderVersion && found:
		rows[i].Value = f.older.Value
	case f.kind == earlyEnd && found:
		rows = rows[:i]
	default:
		return rows
	}
	f.fired.Store(true)
	return rows
}

func (f *fault) inRange(r engine.Row) bool {
	return bytes.Compare(f.victim.Key, r.Key) <= 0 && bytes.Compare(r.Key, f.end) < 0
}

// saboteur makes the index of one store misbehave. A fault outlasts restarts and ends with a rebuild.
type saboteur struct {
	active atomic.Pointer[fault]

	mu     sync.Mutex
	puts   map[string][2]engine.Row // the two newest puts of each key in the index, newest first
	purged map[string]engine.Row    // the last put of each key whose tombstone was purged
}

func (s *saboteur) wrap(e engine.Engine) engine.Engine {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.puts == nil || e.Synced() == 0 {
		s.active.Store(nil)
		s.puts, s.purged = map[string][2]engine.Row{}, map[string]engine.Row{}
	}
	return faultyIndex{e, s}
}

// arm starts a fault at a random key. It returns nil if the index has no suitable row.
func (s *saboteur) arm(kind faultKind, random *rand.Rand) *fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := slices.Sorted(maps.Keys(s.puts))
	switch kind {
	case reviveRow:
		keys = slices.Sorted(maps.Keys(s.purged))
	case olderVersion:
		keys = slices.DeleteFunc(keys, func(key string) bool { return s.puts[key][1].Key == nil })
	default:
	}
	if len(keys) == 0 {
		return nil
	}
	i := random.IntN(len(keys))
	f := &fault{kind: kind, victim: s.puts[keys[i]][0], older: s.puts[keys[i]][1], end: []byte(keys[min(i+random.IntN(400), len(keys)-1)] + "\x00")}
	if kind == reviveRow {
		f.victim = s.purged[keys[i]]
	}
	s.active.Store(f)
	return f
}

type faultyIndex struct {
	engine.Engine
	*saboteur
}

func (e faultyIndex) Write(rows []engine.Row) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, r := range slices.Backward(rows) {
		// The value of an index row ends with the length of the record's value, which is 0 for a tombstone.
		if newest := e.puts[string(r.Key)][0]; r.Key[0] == row.PrefixKey && r.Value[len(r.Value)-1] != 0 && r.Stamp > newest.Stamp {
			e.puts[string(r.Key)] = [2]engine.Row{{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp}, newest}
			delete(e.purged, string(r.Key))
		}
	}
	return e.Engine.Write(rows)
}

func (e faultyIndex) Purge(versions []engine.Version) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range versions {
		if put, ok := e.puts[string(v.Key)]; ok && put[0].Stamp < v.Stamp {
			e.purged[string(v.Key)] = put[0]
			delete(e.puts, string(v.Key))
		}
	}
	return e.Engine.Purge(versions)
}

func (e faultyIndex) Scan(lower, upper []byte, at engine.Stamp, each func(engine.Row) bool) error {
	f := e.active.Load()
	if f == nil {
		return e.Engine.Scan(lower, upper, at, each)
	}
	var rows []engine.Row
	err := e.Engine.Scan(lower, upper, at, func(r engine.Row) bool {
		rows = append(rows, engine.Row{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), Stamp: r.Stamp})
		return true
	})
	slices.Values(f.alter(rows, engine.IterOptions{Lower: lower, Upper: upper, At: at}))(each)
	return err
}
