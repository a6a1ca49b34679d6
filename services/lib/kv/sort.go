package kv

import (
	"bytes"
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// wholeSortBytesMax is the memory up to which a sort with a limit holds all items. Equal items then have the order that etcd's
// unstable sort gives them, which depends on all other items. Beyond it, equal items are in key order.
const wholeSortBytesMax = 4 << 20

// sort visits the whole range, and applies the filters, the order and the limit. Once it is large, it holds only twice as
// many items as the limit.
func (r *Ranged) sort(src Source, req *etcdserverpb.RangeRequest, lo, hi []byte, limits Limits) error {
	var passed int  // the memory of the items so far; values count only if every Source has them
	var dropped int // the memory of the dropped items that no later item has taken
	var failure error
	err := src.Ascend(lo, hi, 0, func(it *keyspace.Item) bool {
		r.Count++
		if !passes(req, it) {
			return true
		}
		passed += itemBytes + len(it.Key)
		if req.SortTarget == etcdserverpb.RangeRequest_VALUE {
			passed += len(it.Value)
		}
		held := len(it.Key) + len(it.Value)
		r.add(it, max(held-dropped, 0), 0, limits)
		dropped = max(dropped-held, 0)
		mayDrop := passed > wholeSortBytesMax || req.SortTarget == etcdserverpb.RangeRequest_KEY // no two keys are equal
		if mayDrop && req.Limit > 0 && int64(len(r.Items)/2) > req.Limit {
			failure = sortItems(src, req, r.Items, true)
			dropped += r.truncate(req.Limit)
		}
		return !r.Large && failure == nil
	})
	if err != nil || failure != nil || r.Large {
		return cmp.Or(err, failure)
	}
	err = sortItems(src, req, r.Items, r.More)
	if err != nil {
		return err
	}
	r.truncate(req.Limit)
	if r.More {
		r.Items = slices.Clone(r.Items) // a transaction keeps the results of all its ranges
	}
	return r.completeValues(src, limits)
}

// truncate drops the items beyond a positive limit, and returns the bytes of their keys and values.
func (r *Ranged) truncate(limit int64) (dropped int) {
	if limit <= 0 || int64(len(r.Items)) <= limit {
		return 0
	}
	for _, it := range r.Items[limit:] {
		dropped += len(it.Key) + len(it.Value)
	}
	r.Items = slices.Delete(r.Items, int(limit), len(r.Items))
	r.More = true
	return dropped
}

// completeValues gets the values that Ascend has omitted, until the result exceeds the limits.
func (r *Ranged) completeValues(src Source, limits Limits) (err error) {
	for i, size := 0, 0; i < len(r.Items) && !r.Large && err == nil; i++ {
		it := &r.Items[i]
		read := 0
		if it.ValueOmitted && !r.KeysOnly {
			*it, err = src.Get(it.Key)
			read = len(it.Value)
		}
		size += r.size(it)
		r.Large = (limits.Bytes > 0 && size > limits.Bytes) || !limits.take(read, r.size(it))
	}
	return err
}

// sortItems brings items into the requested order, unless src reports an error first. If tiesByKey is true, it orders equal
// items by key. Otherwise the items must be in key order.
func sortItems(src Source, req *etcdserverpb.RangeRequest, items []keyspace.Item, tiesByKey bool) (err error) {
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
		if err != nil {
			return 0 // equal items need one more pass at most
		}
		order := compare(a, b)
		switch {
		case order == 0 && tiesByKey:
			return bytes.Compare(a.Key, b.Key)
		case descending:
			return -order
		}
		return order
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
