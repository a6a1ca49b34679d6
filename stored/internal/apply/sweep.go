package apply

import (
	"bytes"
	"cmp"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// stepBytes is how much of the keyspace a revision with sweeps changes under one lock, as keyspace.Cost counts it.
const stepBytes = 64 << 10

// sweep is a delete whose keys do not fit in memory. The commit reads and deletes them one at a time. A sweep has
// at least one key.
type sweep struct {
	walk walk // nil after the commit
	// span hides the keys from later operations of a transaction. The sweep of a lease has none.
	span kv.Span

	// The commit sets the number of keys, the length of their keys and values, and their size in a response.
	keys              int64
	bytes, fieldBytes int
}

// commitSweeps writes a revision that has sweeps. The rows equal those that toRows would write. It appends the keys' rows
// in the order of the changes, and then reads them back for the history and again for the keyspace. Its memory therefore
// does not grow with the keys of a sweep.
func (m *Machine) commitSweeps(changes []change) error {
	rows := m.state.Rows
	from, d := rows.End(), m.digest()
	m.write.overlay = overlay{} // the walks begin again at the first change
	for i := range changes {
		switch c := &changes[i]; {
		case c.sweep != nil:
			err := m.sweepRows(i, d)
			if err != nil {
				return err
			}
		case c.replacedBy == 0:
			m.toRow(c, d)
		}
	}
	to := rows.End()
	m.meta.Hash = d.Sum64()
	var err error
	m.toHistory(func(yield func(row.Change) bool) {
		err = rows.Reread(from, to, func(r engine.Row) bool {
			return r.Key[0] != row.PrefixKey || yield(row.Change{Key: r.Key[1:], Delete: len(r.Value) == 0})
		})
	})
	if err := cmp.Or(err, m.failed); err != nil {
		return err
	}
	return m.rowsToKeyspace(from, to)
}

// sweepRows appends the tombstones of the sweep at an index of the command's changes. It skips the keys that the
// command changes again later.
func (m *Machine) sweepRows(index int, d *xxhash.Digest) error {
	w := &m.write
	s := w.changes[index].sweep
	err := s.walk(func(it *keyspace.Item) bool {
		c := deletion(it, m.meta.Revision)
		last, changed := w.find(it.Key)
		if changed {
			c.follow(&w.changes[last])
		}
		if !changed || last < index {
			m.toRow(&c, d)
		}
		s.keys++
		s.bytes += len(it.Key) + len(it.Value) + int(it.OmittedBytes)
		s.fieldBytes += 1 + protowire.SizeBytes(storedSize(it))
		if m.failed == nil {
			m.failed = m.state.Rows.Spill()
		}
		return m.failed == nil
	})
	s.walk = nil
	return cmp.Or(m.failed, err)
}

// rowsToKeyspace applies the key rows of the current revision to the keyspace, in steps. Readers use the row store
// until the last step, so they see either all changes or none.
func (m *Machine) rowsToKeyspace(from, to rowstore.Appended) error {
	// The steps evict the entries of deleted keys, which keep learn from adding older versions.
	m.write.forgetLearned()
	var items []keyspace.Item
	step := func() *keyspace.Writer {
		w := m.state.Keyspace.Begin()
		for i := range items {
			last, changed := m.write.find(items[i].Key)
			m.setKey(w, items[i].Key, &items[i], !changed || m.write.changes[last].prev.Exists())
		}
		return w
	}
	var size int64
	var parseErr error
	err := m.state.Rows.Reread(from, to, func(r engine.Row) bool {
		if r.Key[0] != row.PrefixKey {
			return true
		}
		it := keyspace.Item{Key: r.Key[1:]}
		if len(r.Value) > 0 {
			if it, parseErr = kv.Parse(bytes.Clone(r.Value)); parseErr != nil {
				return false
			}
		}
		items = append(items, it)
		if size += keyspace.Cost(len(it.Key), len(it.Value)); size >= stepBytes {
			step().Pause(m.meta.Revision)
			items, size = items[:0], 0
		}
		return true
	})
	if err := cmp.Or(err, parseErr); err != nil {
		return err
	}
	step().Commit(m.meta.Revision)
	return nil
}
