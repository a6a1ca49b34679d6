package kv

import (
	"slices"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/pkg/v3/adt"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// checkOverlaps refuses a transaction in one branch of which a key would be put
// twice, or put and deleted. Deletes may overlap. Puts of a nested
// transaction's two branches may coincide, since one of them is not taken; both
// count against everything around it.
//
// The check overlooks the same two cases as etcd's: a put within an open-ended delete, and a
// nested put whose key a later nested transaction deletes. Clients such as Dapr depend on that.
func checkOverlaps(r *etcdserverpb.TxnRequest) error {
	for _, branch := range [2][]*etcdserverpb.RequestOp{r.Success, r.Failure} {
		if !mayOverlap(branch) {
			continue
		}
		if _, err := changesOf(branch); err != nil {
			return err
		}
	}
	return nil
}

// mayOverlap spares the commonest transactions, of one operation, the work.
func mayOverlap(ops []*etcdserverpb.RequestOp) bool {
	return len(ops) > 1 || len(ops) == 1 && ops[0].GetRequestTxn() != nil
}

// changes are the keys that some operations put, and the spans that they delete.
type changes struct {
	puts    btree.Set[string]
	deletes []kv.Span
	deleted adt.IntervalTree // has the same spans as deletes; nil if there are none
}

func (c *changes) size() int { return c.puts.Len() + len(c.deletes) }

func (c *changes) addDelete(s kv.Span) {
	if c.deleted == nil {
		c.deleted = adt.NewIntervalTree()
	}
	c.deleted.Insert(adt.NewStringAffineInterval(s.Lo, s.Hi), nil)
	c.deletes = append(c.deletes, s)
}

// touches reports whether a key is put or deleted.
func (c *changes) touches(key string) bool {
	return c.puts.Contains(key) || (c.deleted != nil && c.deleted.Intersects(adt.NewStringAffinePoint(key)))
}

// touchesPutOf reports whether c puts or deletes a key that later puts. It iterates over the smaller of the two.
func (c *changes) touchesPutOf(later *changes) bool {
	if later.size() < c.size() {
		return slices.ContainsFunc(later.puts.Keys(), c.touches)
	}
	return slices.ContainsFunc(c.puts.Keys(), later.puts.Contains) || slices.ContainsFunc(c.deletes, func(s kv.Span) (found bool) {
		later.puts.Ascend(s.Lo, func(key string) bool {
			found = s.EndsAfter(key)
			return false
		})
		return found
	})
}

// merge adds the changes of other, which must not be used afterwards. It copies the smaller of the two into the
// larger, so that a deeply nested change is not copied at every level.
func (c *changes) merge(other *changes) {
	if c.size() < other.size() {
		*c, *other = *other, *c
	}
	for _, key := range other.puts.Keys() {
		c.puts.Insert(key)
	}
	for _, s := range other.deletes {
		c.addDelete(s)
	}
}

// changesOf returns what a branch and its nested transactions may change, or an error if two changes conflict. Like
// etcd, it takes the deletes first, then the nested transactions, and then the puts.
func changesOf(ops []*etcdserverpb.RequestOp) (c changes, err error) {
	for _, op := range ops {
		if op.GetRequestDeleteRange() != nil {
			c.addDelete(spanOf(op.GetRequestDeleteRange()))
		}
	}
	for _, op := range ops {
		if op.GetRequestTxn() == nil {
			continue
		}
		nested, successErr := changesOf(op.GetRequestTxn().Success)
		failure, failureErr := changesOf(op.GetRequestTxn().Failure)
		nested.merge(&failure)
		if successErr != nil || failureErr != nil || c.touchesPutOf(&nested) {
			return c, rpctypes.ErrGRPCDuplicateKey
		}
		c.merge(&nested)
	}
	for _, op := range ops {
		if op.GetRequestPut() == nil {
			continue
		}
		key := string(op.GetRequestPut().Key)
		if c.touches(key) {
			return c, rpctypes.ErrGRPCDuplicateKey
		}
		c.puts.Insert(key)
	}
	return c, nil
}

// spanOf returns the half-open span that etcd's check assumes for a delete. The check takes the range end "\x00"
// literally, so the span of an open-ended delete is empty.
func spanOf(r *etcdserverpb.DeleteRangeRequest) kv.Span {
	if len(r.RangeEnd) == 0 {
		return kv.SpanOf(r.Key, nil)
	}
	return kv.Span{Lo: string(r.Key), Hi: string(r.RangeEnd)}
}
