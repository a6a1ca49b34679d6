package mvcc

import (
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// StoredLease returns a lease's record as it is stored at a stamp.
func StoredLease(e engine.Reader, lease int64, at engine.Stamp) (row.Lease, bool, error) {
	value, _, err := e.Get(row.LeaseKey(lease), at)
	if errors.Is(err, engine.ErrNotFound) || err == nil && len(value) == 0 {
		return row.Lease{}, false, nil
	}
	if err != nil {
		return row.Lease{}, false, err
	}
	l, err := decodeLease(uint64(lease), value)
	return l, err == nil, err
}

func decodeLease(id uint64, value []byte) (row.Lease, error) {
	l, err := row.DecodeLease(value)
	if err != nil {
		return l, fmt.Errorf("%w: lease %x: %w", engine.ErrCorrupt, id, err)
	}
	return l, nil
}

// StoredAttached calls each with the keys that are attached to a lease at a stamp, in order, until each returns false.
// It reads only the index, unless a key is long.
func StoredAttached(rows *rowstore.Store, id int64, l row.Lease, at engine.Stamp, each func(key []byte) bool) error {
	it := rows.Existing(engine.IterOptions{Lower: row.AttachmentKey(id, nil), Upper: row.AttachmentEnd(id), At: at, KeysOnly: true})
	defer it.Close()
	for more := true; more && it.Next(); {
		r := it.Row()
		more = !l.Owns(uint64(r.Stamp)) || each(r.Key[9:])
	}
	return it.Err()
}

// StoredAttachments is StoredAttached with all that it walks over: keys that were detached, too,
// and those of an earlier lease of the id, until they are compacted.
func StoredAttachments(e engine.Reader, id int64, l row.Lease, at engine.Stamp, each func(key []byte, counts bool) bool) error {
	it := e.Iterate(engine.IterOptions{Lower: row.AttachmentKey(id, nil), Upper: row.AttachmentEnd(id), At: at})
	defer it.Close()
	for it.Next() {
		if r := it.Row(); !each(r.Key[9:], len(r.Value) > 0 && l.Owns(uint64(r.Stamp))) {
			break
		}
	}
	return it.Err()
}

// Owners finds the leases of attachments that are asked about in order, by one walk. Data format 1
// keeps the attachments of a lease that has ended.
type Owners struct {
	leases engine.Iterator
	more   bool
}

// NewOwners returns the Owners as of a stamp. The caller closes them.
func NewOwners(e engine.Reader, at engine.Stamp) *Owners {
	it := e.Iterate(engine.IterOptions{Lower: []byte{row.PrefixLease}, Upper: []byte{row.PrefixLease + 1}, At: at})
	return &Owners{leases: it, more: it.Next()}
}

// Alive reports whether the lease that an attachment was written for exists. The attachment's key
// must not be below that of the previous call.
func (o *Owners) Alive(attachment engine.Row) (bool, error) {
	id := row.Number(attachment.Key)
	for o.more && row.Number(o.leases.Row().Key) < id {
		o.more = o.leases.Next()
	}
	if !o.more || row.Number(o.leases.Row().Key) > id || len(o.leases.Row().Value) == 0 {
		return false, o.leases.Err()
	}
	l, err := decodeLease(id, o.leases.Row().Value)
	return err == nil && l.Owns(uint64(attachment.Stamp)), err
}

// Close frees what the walk holds.
func (o *Owners) Close() { o.leases.Close() }
