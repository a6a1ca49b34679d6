package mvcc

import (
	"errors"
	"fmt"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// EngineLease returns a lease's record as the engine holds it at a stamp.
func EngineLease(e engine.Engine, lease int64, at engine.Stamp) (row.Lease, bool, error) {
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

// EngineAttached calls each with the keys that the engine holds at a stamp as attached to the
// lease of an id and a record, in order, until it returns false.
func EngineAttached(e engine.Engine, id int64, l row.Lease, at engine.Stamp, each func(key []byte) bool) error {
	return EngineAttachments(e, id, l, at, func(key []byte, counts bool) bool { return !counts || each(key) })
}

// EngineAttachments is EngineAttached with all that it walks over: keys that were detached, too,
// and those of an earlier lease of the id, until they are compacted.
func EngineAttachments(e engine.Engine, id int64, l row.Lease, at engine.Stamp, each func(key []byte, counts bool) bool) error {
	it := e.Iterate(engine.IterOptions{Lower: row.AttachmentKey(id, nil), Upper: row.AttachmentEnd(id), At: at})
	defer it.Close()
	for it.Next() {
		if r := it.Row(); !each(r.Key[9:], len(r.Value) > 0 && l.Owns(uint64(r.Stamp))) {
			break
		}
	}
	return it.Err()
}

// Owners finds the leases of attachments that are asked about in order, by one walk.
type Owners struct {
	leases *engine.Cursor
	more   bool
}

// Owner is what a stamp has of the lease that an attachment was written for.
type Owner int

const (
	// OwnerAlive says that the attachment counts.
	OwnerAlive Owner = iota
	// OwnerEnded says that it never will again, even if the id was granted anew.
	OwnerEnded
	// OwnerUnknown says that there is no row: it was purged, or the store is a copy that has only
	// a later version of it.
	OwnerUnknown
)

// NewOwners returns the Owners as of a stamp. The caller closes them.
func NewOwners(e engine.Engine, at engine.Stamp) *Owners {
	it := engine.NewCursor(e, engine.IterOptions{Lower: []byte{row.PrefixLease}, Upper: []byte{row.PrefixLease + 1}, At: at})
	return &Owners{leases: it, more: it.Next()}
}

// Of looks at the lease of an attachment, whose key is not below that of the one before.
func (o *Owners) Of(attachment engine.Row) (Owner, error) {
	id := row.Number(attachment.Key)
	for o.more && row.Number(o.leases.Row().Key) < id {
		o.more = o.leases.Next()
	}
	if !o.more || row.Number(o.leases.Row().Key) > id {
		return OwnerUnknown, o.leases.Err()
	}
	value := o.leases.Row().Value
	if len(value) == 0 {
		return OwnerEnded, nil
	}
	l, err := decodeLease(id, value)
	if err == nil && !l.Owns(uint64(attachment.Stamp)) {
		return OwnerEnded, nil
	}
	return OwnerAlive, err
}

// Pause releases the engine's iterator until the next call of Of.
func (o *Owners) Pause() { o.leases.Pause() }

// Close frees what the walk holds.
func (o *Owners) Close() { o.leases.Close() }
