package apply

import (
	"bytes"
	"math"
	"slices"

	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// present is the kv.Source of the state that the command being applied sees,
// without its own writes.
type present struct{ m *Machine }

// Get implements kv.Source.
func (p present) Get(key []byte) (keyspace.Item, error) {
	m := p.m
	it, _, known := m.state.Keyspace.Get(key)
	if known {
		if !it.Exists() {
			return keyspace.Item{}, nil
		}
		return it, nil
	}
	it, err := mvcc.StoredGet(m.state.Rows, key, m.pos.Stamp)
	if err == nil && it.Exists() {
		m.write.learned = append(m.write.learned, it)
	}
	return it, err
}

// Ascend implements kv.Source.
func (p present) Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error {
	m := p.m
	if want <= 0 || want > keyspace.ChunkMax {
		want = keyspace.ChunkMax
	}
	items := make([]keyspace.Item, 0, min(want, 16))
	for {
		// Nobody else writes, so all chunks are of one revision.
		chunk, _, more, known := m.state.Keyspace.Chunk(lo, hi, 0, want, items[:0])
		if !known {
			return mvcc.StoredAscend(m.state.Rows, lo, hi, m.pos.Stamp, each)
		}
		for i := range chunk {
			if chunk[i].Exists() && !each(&chunk[i]) {
				return nil
			}
		}
		if !more || len(chunk) == 0 {
			return nil
		}
		lo = append(bytes.Clone(chunk[len(chunk)-1].Key), 0)
		items, want = chunk, keyspace.ChunkMax
	}
}

// Count implements kv.Source.
func (p present) Count(lo, hi []byte) (int64, error) {
	return mvcc.CountRest(p.m.state.Keyspace.Count(lo, hi, 0), lo, hi, func(lo, hi []byte) (n int64, err error) {
		err = mvcc.StoredKeys(p.m.state.Rows, lo, hi, p.m.pos.Stamp, func([]byte) bool { n++; return true })
		return n, err
	})
}

// attachedKeys appends the keys that are attached to a lease that exists, in order.
func (m *Machine) attachedKeys(items []keyspace.Item, lease int64, l *leaseRecord) ([]keyspace.Item, error) {
	candidates := append(make([][]byte, 0, attachedFewMax), l.keys...)
	if !l.few {
		var err error
		if candidates, _, err = m.attachments(lease, l, math.MaxInt); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(candidates, bytes.Compare)
	candidates = slices.CompactFunc(candidates, bytes.Equal)
	items = slices.Grow(items, len(candidates))
	for _, key := range candidates {
		it, err := present{m}.Get(key)
		if err != nil {
			return nil, err
		}
		// One that was detached or deleted since is told by the key itself.
		if it.Exists() && it.Lease == lease {
			items = append(items, it)
		}
	}
	return items, nil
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
	m.write.learned = m.write.learned[:0]
}
