package rowstore

import (
	"bytes"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// The bounds of the rows of the users' keys.
var (
	keysStart = []byte{row.PrefixKey}
	keysEnd   = []byte{row.PrefixKey + 1}
)

// floors are the stamps below which rows cannot be read. The users' keys and their history are read at
// old revisions, so only a compaction raises their floor. All other rows are bookkeeping, such as
// leases, sessions and users. Their floor may rise to any checkpoint, and is never the lower one.
type floors struct{ keys, bookkeeping engine.Stamp }

// of returns the floor of a row.
func (f floors) of(key []byte) engine.Stamp {
	if len(key) > 0 && (key[0] == row.PrefixKey || key[0] == row.PrefixHistory) {
		return f.keys
	}
	return f.bookkeeping
}

// ofRange returns the highest floor of the indexed rows of a range. A nil upper bound is no bound.
func (f floors) ofRange(lower, upper []byte) engine.Stamp {
	if bytes.Compare(lower, keysStart) >= 0 && upper != nil && bytes.Compare(upper, keysEnd) <= 0 {
		return f.keys
	}
	return f.bookkeeping
}

func (f floors) raisedTo(other floors) floors {
	return floors{max(f.keys, other.keys), max(f.bookkeeping, other.bookkeeping)}
}

// kinds reports which kinds of rows lie within the bounds of block i.
func (v *view) kinds(i int) (keys, bookkeeping bool) {
	first, limit := v.blocks[i].first.key, v.limit(i)
	keys = bytes.Compare(first, keysEnd) < 0 && (limit == nil || bytes.Compare(limit.key, keysStart) >= 0)
	bookkeeping = bytes.Compare(first, keysStart) < 0 || limit == nil || bytes.Compare(limit.key, keysEnd) >= 0
	return keys, bookkeeping
}

// BookkeepingBytes estimates the disk space of the indexed versions of the bookkeeping rows, in the
// segments and the index together. It includes the keys that share a block with such rows.
func (s *Store) BookkeepingBytes() (total int64) {
	v := s.view.Load()
	below := v.find(before(keysStart, allStamps)) + 1
	above := max(below, v.find(before(keysEnd, allStamps)))
	for _, blocks := range [][]*block{v.blocks[:below], v.blocks[above:]} {
		for _, b := range blocks {
			total += 2*b.keyBytes + b.valueBytes + b.rows*(recordOverheadBytes+indexRowBytes)
		}
	}
	return total
}
