package apply

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// present is the kv.Source of the state that the command being applied sees,
// without its own writes.
type present struct{ m *Machine }

// learnedBytesMax limits the keys that one call of Apply reads from the row store and then adds to the keyspace.
const learnedBytesMax = 4 << 20

// Get implements kv.Source.
func (p present) Get(key []byte) (keyspace.Item, error) {
	it, err := metadata{p}.Get(key)
	if it.ValueOmitted {
		return p.m.readStored(key)
	}
	return it, err
}

// get returns the current version of a key, and whether the keyspace lacks the key. Its value may be omitted.
func (m *Machine) get(key []byte) (it keyspace.Item, stored bool, err error) {
	it, _, known := m.state.Keyspace.Get(key)
	switch {
	case !known:
		it, err = m.readStored(key)
	case !it.Exists():
		it = keyspace.Item{}
	}
	return it, !known, err
}

// readStored reads the current version of a key from the row store. It remembers the last result until a key is
// written, because a conditional put reads its key twice.
func (m *Machine) readStored(key []byte) (_ keyspace.Item, err error) {
	if !bytes.Equal(m.lastRead.Key, key) {
		m.lastRead, err = mvcc.StoredGet(m.state.Rows.Get, key, m.pos.Stamp)
	}
	return m.lastRead, err
}

func (p present) snapshot() *mvcc.Snapshot { return p.m.state.Applying(p.m.pos.Stamp) }

// Ascend implements kv.Source.
func (p present) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	return p.snapshot().Ascend(lo, hi, want, each)
}

// Count implements kv.Source.
func (p present) Count(lo, hi []byte) (int64, error) { return p.snapshot().Count(lo, hi) }

// WithoutValues returns the Source for kv.Holds.
func (p present) WithoutValues() kv.Source { return metadata{p} }

// metadata is like present, but reads no values of the keys that the keyspace has.
type metadata struct{ present }

// Get implements kv.Source.
func (p metadata) Get(key []byte) (keyspace.Item, error) {
	it, stored, err := p.m.get(key)
	if w := &p.m.write; stored && it.Exists() && w.learnedBytes < learnedBytesMax {
		w.learned = append(w.learned, it)
		w.learnedBytes += keyspace.Cost(len(it.Key), len(it.Value))
	}
	return it, err
}

// Ascend implements kv.Source.
func (p metadata) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	return p.snapshot().WithoutValues().Ascend(lo, hi, want, each)
}

// attached returns the walk over the keys that are attached to a lease.
func (m *Machine) attached(id int64, l *leaseRecord) walk {
	return func(each func(*keyspace.Item) bool) (err error) {
		var it keyspace.Item
		visit := func(key []byte) bool {
			it, _, err = m.get(key)
			// The key may have been detached or deleted since.
			return err == nil && (!it.Exists() || it.Lease != id || each(&it))
		}
		if !l.few {
			walkErr := mvcc.StoredAttached(m.state.Rows, id, l.Lease, m.pos.Stamp, visit)
			return cmp.Or(err, walkErr)
		}
		keys := append(make([][]byte, 0, attachedFewMax), l.keys...)
		slices.SortFunc(keys, bytes.Compare)
		for _, key := range slices.CompactFunc(keys, bytes.Equal) {
			if !visit(key) {
				break
			}
		}
		return err
	}
}

// learn gives to the keyspace what the row store had to be asked for.
func (m *Machine) learn() {
	if len(m.write.learned) == 0 {
		return
	}
	w := m.state.Keyspace.Begin()
	for _, it := range m.write.learned {
		if _, known := w.Get(it.Key); !known {
			w.Learn(it)
		}
	}
	w.Commit(m.meta.Revision)
	m.write.forgetLearned()
}

func (w *write) forgetLearned() {
	clear(w.learned)
	w.learned, w.learnedBytes = w.learned[:0], 0
}
