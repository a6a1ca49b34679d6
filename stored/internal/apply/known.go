package apply

import (
	"bytes"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// leasesKnownMax bounds the leases whose records are in memory.
	leasesKnownMax = 1 << 18
	// attachedFewMax is how many keys of a lease are remembered. The row store is asked for
	// those of a lease that has more, once for many.
	attachedFewMax = 4
	// attachedKeyBytesMax is the longest key that is remembered.
	attachedKeyBytesMax = 1 << 10
	// recallLeases is how many one call of Recall reads: about half a millisecond.
	recallLeases = 64
	// recallAttachmentsMax bounds the rows that it reads for one, recallBytesMax the keys that
	// all calls keep.
	recallAttachmentsMax = 2 * attachedFewMax
	recallBytesMax       = 16 << 20
)

// leaseRecord is what is known of a lease without the row store.
type leaseRecord struct {
	row.Lease
	// few says that keys has all that are attached, and perhaps some that were,
	// so that when many leases end the row store need not be walked for each.
	few  bool
	keys [][]byte
}

// recalled is how far Recall has come.
type recalled struct {
	from  []byte // the row at which it goes on
	bytes int    // of keys
}

// lookupLease returns a lease's record.
func (m *Machine) lookupLease(id int64) (leaseRecord, bool, error) {
	if l, ok := m.leases[id]; ok {
		return l, true, nil
	}
	l, ok, err := mvcc.StoredLease(m.state.Rows, id, m.pos.Stamp)
	if err == nil && ok {
		m.knownLease(id, leaseRecord{Lease: l})
	}
	return leaseRecord{Lease: l}, ok, err
}

// knownLease remembers a record, and forgets another one if there are too many.
func (m *Machine) knownLease(id int64, l leaseRecord) {
	m.leases[id] = l
	if len(m.leases) <= m.leasesMax {
		return
	}
	for other := range m.leases {
		if other != id {
			delete(m.leases, other)
			return
		}
	}
}

// knownAttachment remembers a key of a lease, as long as the lease has only a few short keys.
func (m *Machine) knownAttachment(id int64, key []byte) {
	l := m.leases[id]
	switch {
	case !l.few:
		return
	case len(l.keys) < attachedFewMax && len(key) <= attachedKeyBytesMax:
		l.keys = append(l.keys, bytes.Clone(key)) // key is a part of something larger
	default:
		l.few, l.keys = false, nil
	}
	m.leases[id] = l
}

// Recall preloads a few of the leases that are older than the Machine, with their keys, and reports whether more
// remain. No result depends on it. In a mass expiry after a restart, a preloaded lease takes 3 µs instead of 57 µs
// (BenchmarkExpire).
func (m *Machine) Recall() (more bool, err error) {
	it := m.state.Rows.Iterate(engine.IterOptions{Lower: m.recalled.from, Upper: []byte{row.PrefixLease + 1}, At: m.pos.Stamp})
	defer it.Close()
	for range recallLeases {
		if len(m.leases) >= m.leasesMax || m.recalled.bytes >= recallBytesMax || !it.Next() {
			return false, it.Err()
		}
		r := it.Row()
		m.recalled.from = append(bytes.Clone(r.Key), 0)
		if len(r.Value) == 0 {
			continue
		}
		if err := m.recall(int64(row.Number(r.Key))); err != nil {
			return false, err
		}
	}
	return true, nil
}

func (m *Machine) recall(id int64) error {
	l, exists, err := m.lookupLease(id)
	if err != nil || !exists || l.few {
		return err
	}
	keys, all, err := m.attachments(id, &l, recallAttachmentsMax)
	if err != nil || !all || len(keys) > attachedFewMax {
		return err
	}
	for _, key := range keys {
		l.keys = append(l.keys, bytes.Clone(key))
		m.recalled.bytes += len(key)
	}
	l.few = true
	m.knownLease(id, l)
	return nil
}

// attachments returns the keys that are attached to a lease. They are not all if the lease has more
// than rowsMax attachment rows.
func (m *Machine) attachments(id int64, l *leaseRecord, rowsMax int) (keys [][]byte, all bool, err error) {
	rows := 0
	err = mvcc.StoredAttachments(m.state.Rows, id, l.Lease, m.pos.Stamp, func(key []byte, counts bool) bool {
		if rows++; counts {
			keys = append(keys, key)
		}
		return rows <= rowsMax
	})
	return keys, rows <= rowsMax, err
}
