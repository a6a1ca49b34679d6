package kv

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// Source is the keys as of one moment: a revision, or the state that a command being applied sees. If a Source also has a
// method Err() error, a sort ends as soon as that returns an error.
type Source interface {
	// Get returns the key; one that does not exist has Version 0.
	Get(key []byte) (keyspace.Item, error)
	// Ascend calls each with the existing items of [lo, hi) in order until it
	// returns false. A nil hi is no bound. Want is how many items the caller
	// expects to take, 0 if all.
	Ascend(lo, hi []byte, want int, each func(*keyspace.Item) bool) error
	// Count is the number of existing keys in [lo, hi).
	Count(lo, hi []byte) (int64, error)
}

// Bounds are the range of keys that etcd's key and range_end name. For a single
// key, single is true and [lo, hi) is not used.
func Bounds(key, end []byte) (lo, hi []byte, single bool) {
	switch {
	case len(end) == 0:
		return key, nil, true
	case len(end) == 1 && end[0] == 0:
		return key, nil, false
	default:
		return key, end, false
	}
}

// Ranged is the answer to a range.
type Ranged struct {
	Items []keyspace.Item
	// KeysOnly: values are left out; NoLease: leases too.
	KeysOnly, NoLease bool
	More              bool
	Count             int64
	// Large is true if the range exceeds its Limits. Items is then incomplete.
	Large bool
}

// Numbers of etcdserverpb.RangeResponse's fields.
const (
	FieldKvs   = 2
	fieldMore  = 3
	fieldCount = 4
)

// Limits bound the evaluation of a range. The zero value has no limit.
type Limits struct {
	// Bytes limits the encoded key-values, unless it is 0.
	Bytes int
	// Take, unless it is nil, reports whether the evaluation may allocate some bytes now, and further ones for the encoding.
	Take func(now, later int64) bool
}

// itemBytes is the size of a keyspace.Item without its key and value.
const itemBytes = 88

// take reports whether the evaluation may allocate some bytes now, and further ones for the encoding.
func (l Limits) take(now, later int) bool { return l.Take == nil || l.Take(int64(now), int64(later)) }

// add appends an item whose key and value take the given bytes, and sets Large if the limits have no memory for that.
func (r *Ranged) add(it *keyspace.Item, bytes, encoded int, limits Limits) {
	if len(r.Items) == cap(r.Items) {
		bytes += len(r.Items) / 4 * 5 * itemBytes // append copies all items
	}
	r.Large = !limits.take(bytes, encoded)
	if !r.Large {
		r.Items = append(r.Items, *it)
	}
}

// Range evaluates a range on a Source at the requested revision. A sorted or filtered range examines all keys first.
// A keys-only range includes the leases, as in etcd 3.6.
func Range(src Source, req *etcdserverpb.RangeRequest, limits Limits) (*Ranged, error) {
	if err := CheckRange(req); err != nil {
		return nil, err
	}
	lo, hi, single := Bounds(req.Key, req.RangeEnd)
	r := &Ranged{KeysOnly: req.KeysOnly}
	switch {
	case single:
		it, err := src.Get(lo)
		if err != nil || !it.Exists() {
			return r, err
		}
		r.Count = 1
		if !req.CountOnly && passes(req, &it) {
			r.Items = []keyspace.Item{it}
			r.Large = (limits.Bytes > 0 && r.size(&it) > limits.Bytes) || !limits.take(len(it.Value), r.size(&it))
		}
		return r, nil
	case req.CountOnly:
		n, err := src.Count(lo, hi)
		r.Count = n
		return r, err
	case InKeyOrder(req):
		return r, r.gather(src, lo, hi, int(req.Limit), limits)
	default:
		return r, r.sort(src, req, lo, hi, limits)
	}
}

// CheckRange refuses what etcd refuses before it looks at the state.
func CheckRange(req *etcdserverpb.RangeRequest) error {
	if len(req.Key) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	if _, ok := etcdserverpb.RangeRequest_SortOrder_name[int32(req.SortOrder)]; !ok {
		return rpctypes.ErrGRPCInvalidSortOption
	}
	if _, ok := etcdserverpb.RangeRequest_SortTarget_name[int32(req.SortTarget)]; !ok {
		return rpctypes.ErrGRPCInvalidSortOption
	}
	return nil
}

// InKeyOrder tells whether the answer is a prefix of the range as it stands: so
// that it can be streamed, and a limit ends the walk.
func InKeyOrder(req *etcdserverpb.RangeRequest) bool {
	return req.SortTarget == etcdserverpb.RangeRequest_KEY && req.SortOrder != etcdserverpb.RangeRequest_DESCEND && !filtered(req)
}

func filtered(req *etcdserverpb.RangeRequest) bool {
	return req.MinModRevision != 0 || req.MaxModRevision != 0 || req.MinCreateRevision != 0 || req.MaxCreateRevision != 0
}

func passes(req *etcdserverpb.RangeRequest, it *keyspace.Item) bool {
	return (req.MinModRevision == 0 || it.Mod >= req.MinModRevision) &&
		(req.MaxModRevision == 0 || it.Mod <= req.MaxModRevision) &&
		(req.MinCreateRevision == 0 || it.Create >= req.MinCreateRevision) &&
		(req.MaxCreateRevision == 0 || it.Create <= req.MaxCreateRevision)
}

// gather collects the items in key order, up to limit if that is positive, and counts all keys of the range.
func (r *Ranged) gather(src Source, lo, hi []byte, limit int, limits Limits) error {
	size, want := 0, 0
	if limit > 0 {
		want = limit + 1
	}
	err := src.Ascend(lo, hi, want, func(it *keyspace.Item) bool {
		if limit > 0 && len(r.Items) == limit {
			r.More = true
			return false
		}
		encoded := r.size(it)
		size += encoded
		r.add(it, len(it.Key)+len(it.Value), encoded, limits)
		r.Large = r.Large || (limits.Bytes > 0 && size > limits.Bytes)
		return !r.Large
	})
	r.Count = int64(len(r.Items))
	if err == nil && r.More {
		r.Count, err = src.Count(lo, hi)
	}
	return err
}

// shown is the item as the answer shows it.
func (r *Ranged) shown(it *keyspace.Item) keyspace.Item {
	shown := *it
	if r.KeysOnly {
		shown.Value = nil
		if r.NoLease {
			shown.Lease = 0
		}
	}
	return shown
}

func (r *Ranged) size(it *keyspace.Item) int {
	shown := r.shown(it)
	return FieldSize(&shown)
}

// AppendItem appends one item as a RangeResponse's field.
func (r *Ranged) AppendItem(b []byte, it *keyspace.Item) []byte {
	shown := r.shown(it)
	return AppendField(b, FieldKvs, &shown)
}

// Size returns an upper bound of the bytes that AppendBody adds.
func (r *Ranged) Size() int {
	size := 16
	for i := range r.Items {
		size += r.size(&r.Items[i])
	}
	return size
}

// AppendBody appends the encoded RangeResponse, without its header.
func (r *Ranged) AppendBody(b []byte) []byte {
	b = slices.Grow(b, r.Size())
	for i := range r.Items {
		b = r.AppendItem(b, &r.Items[i])
	}
	if r.More {
		b = AppendInt(b, fieldMore, 1)
	}
	return AppendInt(b, fieldCount, r.Count)
}
