package kv

import (
	"bytes"
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/keyspace"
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
	// Large: the items exceed the bytes that were allowed, and are not all
	// here.
	Large bool
}

// Numbers of etcdserverpb.RangeResponse's fields.
const (
	FieldKvs   = 2
	fieldMore  = 3
	fieldCount = 4
)

// Range evaluates a range on a Source at the requested revision. It collects at most bytesMax bytes of key-values; 0 is
// no limit. A sorted or filtered range examines all keys first. A keys-only range includes the leases, as in etcd 3.6.
func Range(src Source, req *etcdserverpb.RangeRequest, bytesMax int) (*Ranged, error) {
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
			r.Large = bytesMax > 0 && r.size(&it) > bytesMax
		}
		return r, nil
	case req.CountOnly:
		n, err := src.Count(lo, hi)
		r.Count = n
		return r, err
	case InKeyOrder(req):
		return r, r.gather(src, lo, hi, int(req.Limit), bytesMax)
	default:
		return r, r.sort(src, req, lo, hi, bytesMax)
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

// gather takes the first limit items and counts the rest.
func (r *Ranged) gather(src Source, lo, hi []byte, limit, bytesMax int) error {
	size, want := 0, 0
	if limit > 0 {
		want = limit + 1
	}
	err := src.Ascend(lo, hi, want, func(it *keyspace.Item) bool {
		if limit > 0 && len(r.Items) == limit {
			r.More = true
			return false
		}
		size += r.size(it)
		r.Large = bytesMax > 0 && size > bytesMax
		r.Items = append(r.Items, *it)
		return !r.Large
	})
	r.Count = int64(len(r.Items))
	if err == nil && r.More {
		r.Count, err = src.Count(lo, hi)
	}
	return err
}

// sort visits the whole range, and applies the filters, the order and the limit. It then gets the values that Ascend
// has omitted. Only a sort by key may drop items early, because the order of equal items depends on all others, as in etcd.
func (r *Ranged) sort(src Source, req *etcdserverpb.RangeRequest, lo, hi []byte, bytesMax int) error {
	lastKeys := req.Limit > 0 && req.SortTarget == etcdserverpb.RangeRequest_KEY && req.SortOrder == etcdserverpb.RangeRequest_DESCEND
	err := src.Ascend(lo, hi, 0, func(it *keyspace.Item) bool {
		r.Count++
		if half := len(r.Items) / 2; lastKeys && int64(half) > req.Limit {
			r.Items = slices.Delete(r.Items, 0, half)
		}
		if passes(req, it) {
			r.Items = append(r.Items, *it)
		}
		return true
	})
	if err != nil {
		return err
	}
	err = sortItems(src, req, r.Items)
	if err != nil {
		return err
	}
	if req.Limit > 0 && int64(len(r.Items)) > req.Limit {
		r.Items, r.More = r.Items[:req.Limit], true
	}
	for i, size := 0, 0; i < len(r.Items) && !r.Large && err == nil; i++ {
		it := &r.Items[i]
		if it.ValueOmitted && !r.KeysOnly {
			*it, err = src.Get(it.Key)
		}
		size += r.size(it)
		r.Large = bytesMax > 0 && size > bytesMax
	}
	return err
}

// sortItems brings items from key order into the requested order, unless src reports an error first.
func sortItems(src Source, req *etcdserverpb.RangeRequest, items []keyspace.Item) (err error) {
	descending := req.SortOrder == etcdserverpb.RangeRequest_DESCEND
	if !descending && req.SortTarget == etcdserverpb.RangeRequest_KEY {
		return nil
	}
	compare := comparer(req.SortTarget)
	ending, canEnd := src.(interface{ Err() error })
	slices.SortFunc(items, func(a, b keyspace.Item) int {
		if canEnd && err == nil {
			err = ending.Err()
		}
		switch {
		case err != nil:
			return 0 // equal items need one more pass at most
		case descending:
			return compare(b, a)
		}
		return compare(a, b)
	})
	return err
}

func comparer(target etcdserverpb.RangeRequest_SortTarget) func(a, b keyspace.Item) int {
	switch target {
	case etcdserverpb.RangeRequest_VERSION:
		return func(a, b keyspace.Item) int { return cmp.Compare(a.Version, b.Version) }
	case etcdserverpb.RangeRequest_CREATE:
		return func(a, b keyspace.Item) int { return cmp.Compare(a.Create, b.Create) }
	case etcdserverpb.RangeRequest_MOD:
		return func(a, b keyspace.Item) int { return cmp.Compare(a.Mod, b.Mod) }
	case etcdserverpb.RangeRequest_VALUE:
		return func(a, b keyspace.Item) int { return bytes.Compare(a.Value, b.Value) }
	default:
		return func(a, b keyspace.Item) int { return bytes.Compare(a.Key, b.Key) }
	}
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
