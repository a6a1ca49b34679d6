package mvcc

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// rowOverheadBytes is the most that a row adds to its key and its value.
const rowOverheadBytes = 64

// UnreadSize describes a range before its values are read from files.
type UnreadSize struct {
	// Response is a lower bound of the response's size.
	Response int
	// Rows is the memory for the rows that will be read.
	Rows int
}

// UnreadSize estimates a range from the keyspace, until the response exceeds bytesMax. It stops at a chunk of keys whose
// values are in memory, because their evaluation costs little more than an estimate.
func (s *State) UnreadSize(r *etcdserverpb.RangeRequest, bytesMax int) (size UnreadSize) {
	lo, hi, single := kv.Bounds(r.Key, r.RangeEnd)
	if r.KeysOnly || r.CountOnly || !kv.InKeyOrder(r) {
		return size
	}
	if single {
		it, _, _ := s.Keyspace.Get(lo)
		size.add(&it, r.Revision)
		return size
	}
	var chunk []keyspace.Item
	more := true
	for left := r.Limit; more && size.Response <= bytesMax; left -= chunkKeys {
		before := size.Rows
		want := chunkKeys
		if r.Limit > 0 {
			want = int(min(left, chunkKeys))
		}
		chunk, _, more, _ = s.Keyspace.Chunk(lo, hi, max(0, r.Revision), want, chunk[:0])
		for i := range chunk {
			size.add(&chunk[i], r.Revision)
		}
		if size.Rows == before {
			break
		}
		lo = after(chunk[len(chunk)-1].Key)
	}
	return size
}

// add counts the newest version of a key, if a read at a revision returns it.
func (size *UnreadSize) add(it *keyspace.Item, revision int64) {
	if !it.Exists() || (revision > 0 && it.Mod > revision) {
		return
	}
	size.Response += kv.FieldSize(it) + int(it.OmittedBytes)
	if it.ValueOmitted {
		size.Rows += len(it.Key) + int(it.OmittedBytes) + rowOverheadBytes
	}
}
