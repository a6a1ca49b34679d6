package apply

import (
	"bytes"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

const (
	// leasesKnownMax bounds the leases whose records are in memory, beside those that the
	// engine does not have yet.
	leasesKnownMax = 1 << 18
	// leasesLookedAt is how many are looked at for one to forget.
	leasesLookedAt = 4
	// attachedFewMax is how many keys of a lease are remembered. The engine is asked for
	// those of a lease that has more, once for many.
	attachedFewMax = 4
)

// leaseRecord is what is known of a lease without the engine: what it does not have yet,
// and what it was asked for.
type leaseRecord struct {
	row.Lease
	gone bool
	// few says that keys has all that were attached since the grant, and perhaps detached
	// again, so that when many leases end the engine need not be walked for each.
	few  bool
	keys [][]byte
	// changed is the stamp that made it so, 0 if the engine said it.
	changed engine.Stamp
}

// lookupLease returns a lease's record.
func (m *Machine) lookupLease(id int64) (row.Lease, bool, error) {
	if l, ok := m.leases[id]; ok {
		return l.Lease, !l.gone, nil
	}
	l, ok, err := mvcc.EngineLease(m.state.Engine, id, m.state.Committed().Stamp)
	if err == nil && ok {
		m.knownLease(id, leaseRecord{Lease: l})
	}
	return l, ok, err
}

// knownLease remembers a record, and forgets any that the engine has if there are too many.
func (m *Machine) knownLease(id int64, l leaseRecord) {
	m.leases[id] = l
	if len(m.leases) <= m.leasesMax {
		return
	}
	committed, looked := m.state.Committed().Stamp, 0
	for other, l := range m.leases {
		if other != id && l.changed <= committed {
			delete(m.leases, other)
		}
		if looked++; looked == leasesLookedAt {
			return
		}
	}
}

// knownAttachment remembers a key of a lease, while it has few.
func (m *Machine) knownAttachment(id int64, key []byte) {
	l := m.leases[id]
	switch {
	case !l.few:
		return
	case len(l.keys) < attachedFewMax:
		l.keys = append(l.keys, bytes.Clone(key)) // key is a part of something larger
	default:
		l.few, l.keys = false, nil
	}
	m.leases[id] = l
}

// forgetRevoked drops leases that are gone in the engine, too.
func (m *Machine) forgetRevoked(b *Batch) {
	for _, id := range b.revoked {
		if l := m.leases[id]; l.gone && l.changed <= b.Position.Stamp {
			delete(m.leases, id)
		}
	}
}
