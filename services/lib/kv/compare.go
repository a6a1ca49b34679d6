package kv

import (
	"bytes"
	"cmp"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/keyspace"
)

// The cost of a comparison is measured in steps. Each key of a range is one step.
const (
	rangeSteps        = 32 // for the start of a walk
	valueBytesPerStep = 512
)

// valueSteps returns the additional cost of reading a key's value, if a comparison needs that value.
func valueSteps(c *etcdserverpb.Compare, it *keyspace.Item) int {
	if c.GetTarget() != etcdserverpb.Compare_VALUE {
		return 0
	}
	return len(it.Value) / valueBytesPerStep
}

// holds reports whether a comparison is true for every key of its range, and what it cost to find out. An empty range
// counts as one missing key.
func holds(src Source, c *etcdserverpb.Compare) (ok bool, steps int, err error) {
	lo, hi, single := Bounds(c.GetKey(), c.GetRangeEnd())
	if single {
		it, err := src.Get(lo)
		return err == nil && holdsFor(c, &it), valueSteps(c, &it), err
	}
	walked := 0
	all := holdsFor(c, &keyspace.Item{})
	err = src.Ascend(lo, hi, 0, func(it *keyspace.Item) bool {
		walked += 1 + valueSteps(c, it)
		all = holdsFor(c, it)
		return all
	})
	return all, rangeSteps + walked, err
}

// holdsFor evaluates a comparison for one key. A missing key has zeroes, and fails every comparison of its value.
func holdsFor(c *etcdserverpb.Compare, it *keyspace.Item) bool {
	switch {
	case it.Exists():
	case c.Target == etcdserverpb.Compare_VALUE:
		return false
	case c.Target == etcdserverpb.Compare_MOD:
		it = &keyspace.Item{} // the item of a deleted key has the revision of the delete
	}
	sign := order(it, c)
	switch c.Result {
	case etcdserverpb.Compare_EQUAL:
		return sign == 0
	case etcdserverpb.Compare_NOT_EQUAL:
		return sign != 0
	case etcdserverpb.Compare_GREATER:
		return sign > 0
	case etcdserverpb.Compare_LESS:
		return sign < 0
	default:
		return true // as etcd: an unknown operator compares nothing
	}
}

// order compares an item's target field with the operand of a comparison. It returns 0 for an unknown target.
func order(it *keyspace.Item, c *etcdserverpb.Compare) int {
	switch c.Target {
	case etcdserverpb.Compare_VALUE:
		return bytes.Compare(it.Value, c.GetValue())
	case etcdserverpb.Compare_CREATE:
		return cmp.Compare(it.Create, c.GetCreateRevision())
	case etcdserverpb.Compare_MOD:
		return cmp.Compare(it.Mod, c.GetModRevision())
	case etcdserverpb.Compare_VERSION:
		return cmp.Compare(it.Version, c.GetVersion())
	case etcdserverpb.Compare_LEASE:
		return cmp.Compare(it.Lease, c.GetLease())
	default:
		return 0
	}
}
