package kv

import (
	"bytes"
	"cmp"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/keyspace"
)

// Holds reports whether all comparisons of a transaction are true. If src has a method WithoutValues() Source, the
// comparisons that need no values read its result.
func Holds(src Source, all []*etcdserverpb.Compare) (bool, error) {
	for _, c := range all {
		ok, err := holds(src, c)
		if err != nil || !ok {
			return false, err
		}
	}
	return true, nil
}

// holds reports whether a comparison is true for every key of its range. An empty range counts as one missing key.
func holds(src Source, c *etcdserverpb.Compare) (bool, error) {
	if s, ok := src.(interface{ WithoutValues() Source }); ok && c.GetTarget() != etcdserverpb.Compare_VALUE {
		src = s.WithoutValues()
	}
	lo, hi, single := Bounds(c.GetKey(), c.GetRangeEnd())
	if single {
		it, err := src.Get(lo)
		return err == nil && holdsFor(c, &it), err
	}
	found, all := false, true
	err := src.Ascend(lo, hi, 0, func(it *keyspace.Item) bool {
		found = true
		all = holdsFor(c, it)
		return all
	})
	if err == nil && !found {
		return holdsFor(c, &keyspace.Item{}), nil
	}
	return all, err
}

// holdsFor compares one key; a missing one has zeroes, and never a value.
func holdsFor(c *etcdserverpb.Compare, it *keyspace.Item) bool {
	var order int
	switch c.Target {
	case etcdserverpb.Compare_VALUE:
		if !it.Exists() {
			return false
		}
		order = bytes.Compare(it.Value, c.GetValue())
	case etcdserverpb.Compare_CREATE:
		order = cmp.Compare(it.Create, c.GetCreateRevision())
	case etcdserverpb.Compare_MOD:
		order = cmp.Compare(present(it, it.Mod), c.GetModRevision())
	case etcdserverpb.Compare_VERSION:
		order = cmp.Compare(it.Version, c.GetVersion())
	case etcdserverpb.Compare_LEASE:
		order = cmp.Compare(it.Lease, c.GetLease())
	}
	switch c.Result {
	case etcdserverpb.Compare_EQUAL:
		return order == 0
	case etcdserverpb.Compare_NOT_EQUAL:
		return order != 0
	case etcdserverpb.Compare_GREATER:
		return order > 0
	case etcdserverpb.Compare_LESS:
		return order < 0
	default:
		return true // as etcd: an unknown operator compares nothing
	}
}

// present hides what a deleted key's item still tells.
func present(it *keyspace.Item, v int64) int64 {
	if !it.Exists() {
		return 0
	}
	return v
}
