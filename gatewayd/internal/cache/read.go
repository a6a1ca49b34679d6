package cache

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// patience is how long a read waits for the cache to reach its floor. A batch usually arrives within a millisecond.
const patience = 10 * time.Millisecond

// Answer is the result of a read. Its keys and values must not be modified.
type Answer struct {
	Revision int64
	Term     uint64
	// Ranges has the result of a range, or the results of a transaction's ranges.
	Ranges    []*kv.Ranged
	Succeeded bool
}

// keyRange is the part of a request that names keys.
type keyRange interface {
	GetKey() []byte
	GetRangeEnd() []byte
}

// query is a range or a transaction.
type query struct {
	serializable bool
	// all are the ranges that the query may read. It is not empty.
	all      []keyRange
	evaluate func(*reading, *Answer) error
}

// Range serves a valid range. It returns nil without an error if a store must serve it. If the key-values exceed bytesMax,
// and that is not 0, the result is Large and does not count as a read.
func (c *Cache) Range(ctx context.Context, r *etcdserverpb.RangeRequest, floor store.Floor, bytesMax int) (*Answer, error) {
	evaluate := func(read *reading, a *Answer) error { return a.addRange(read, r, bytesMax) }
	return c.read(ctx, query{serializable: r.Serializable, all: []keyRange{r}, evaluate: evaluate}, floor)
}

// Txn serves a valid transaction whose operations are all ranges. It returns nil without an error if a store must serve
// it, as for key-values beyond bytesMax.
func (c *Cache) Txn(ctx context.Context, r *etcdserverpb.TxnRequest, serializable bool, floor store.Floor, bytesMax int) (*Answer, error) {
	q := query{serializable: serializable, evaluate: func(read *reading, a *Answer) error { return a.addTxn(read, r, bytesMax) }}
	for _, compare := range r.Compare {
		q.all = append(q.all, compare)
	}
	for _, op := range slices.Concat(r.Success, r.Failure) {
		q.all = append(q.all, op.GetRequestRange())
	}
	if len(q.all) == 0 { // only a store knows whether the caller may send an empty transaction
		return nil, nil
	}
	return c.read(ctx, q, floor)
}

func (a *Answer) addRange(read *reading, r *etcdserverpb.RangeRequest, bytesMax int) error {
	keys, err := read.at(r.Revision)
	if err != nil {
		return err
	}
	read.comparesValues = r.SortTarget == etcdserverpb.RangeRequest_VALUE
	ranged, err := kv.Range(keys, r, bytesMax)
	a.Ranges = append(a.Ranges, ranged)
	return err
}

func (a *Answer) addTxn(read *reading, r *etcdserverpb.TxnRequest, bytesMax int) (err error) {
	read.comparesValues = slices.ContainsFunc(r.Compare, func(c *etcdserverpb.Compare) bool { return c.Target == etcdserverpb.Compare_VALUE })
	a.Succeeded, err = kv.Holds(snapshot{reading: read}, r.Compare)
	if err != nil {
		return err
	}
	branch := r.Failure
	if a.Succeeded {
		branch = r.Success
	}
	for i, op := range branch {
		err = a.addRange(read, op.GetRequestRange(), bytesMax)
		if err != nil {
			return err
		}
		bytesMax -= a.Ranges[i].Size()
		if bytesMax <= 0 {
			return errUnknown
		}
	}
	return nil
}

// read evaluates a query once the cache has reached floor, and counts the result. Only a caller who may read the keys can
// cause a load.
func (c *Cache) read(ctx context.Context, q query, floor store.Floor) (*Answer, error) {
	read := &reading{cache: c, now: c.now()}
	answer, at, reached := c.evaluate(read, q, floor)
	if !reached && !c.lacks(q.all[0]) && c.awaitFloor(ctx, floor) {
		answer, at, _ = c.evaluate(read, q, floor)
	}
	permitted := true
	for _, r := range q.all {
		known, err := c.MayRead(ctx, at.authVersion, r.GetKey(), r.GetRangeEnd())
		if err != nil && answer != nil {
			return nil, err
		}
		if err != nil || !known {
			answer, permitted = nil, false
		}
	}
	for _, r := range q.all {
		if answer == nil && permitted && !isLaterPage(r) && c.lacks(r) {
			c.missed(spanOf(r.GetKey(), r.GetRangeEnd()), read.now)
		}
	}
	if answer == nil || len(answer.Ranges) != 1 || !answer.Ranges[0].Large {
		c.counts[countOf(q.serializable, answer != nil)].Add(1)
	}
	return answer, nil
}

// isLaterPage reports whether a range probably continues a list, whose first page has already asked for all its keys.
func isLaterPage(r keyRange) bool {
	page, _ := r.(*etcdserverpb.RangeRequest)
	return page.GetRevision() > 0 && len(page.RangeEnd) > 0
}

// evaluate returns a nil Answer if the cache has not reached floor, or lacks the keys.
func (c *Cache) evaluate(read *reading, q query, floor store.Floor) (_ *Answer, at position, reached bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	at = c.mu.position
	if !at.satisfies(floor) {
		return nil, at, false
	}
	answer := &Answer{Revision: at.revision, Term: at.term}
	err := q.evaluate(read, answer)
	if err != nil {
		return nil, at, true
	}
	return answer, at, true
}

// lacks reports whether some keys of a range are not cached.
func (c *Cache) lacks(r keyRange) bool {
	s := spanOf(r.GetKey(), r.GetRangeEnd())
	c.mu.RLock()
	defer c.mu.RUnlock()
	return !s.empty() && !c.mu.segments.cover(s)
}

func (p *position) satisfies(floor store.Floor) bool {
	return p.resets > 0 && p.revision >= floor.Revision && (floor.Index == 0 || p.at.Continues(floor.Position()))
}

// awaitFloor reports whether the cache reaches floor within patience.
func (c *Cache) awaitFloor(ctx context.Context, floor store.Floor) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return c.await(ctx, func(p *position) bool { return p.satisfies(floor) })
}

// Await waits until the cache is ready and has applied a position. It returns false if ctx ends first.
func (c *Cache) Await(ctx context.Context, at logid.ID) bool {
	return c.await(ctx, func(p *position) bool { return p.preloaded && p.at.Covers(at) })
}

func (c *Cache) await(ctx context.Context, done func(*position) bool) bool {
	for {
		p, moved := c.position()
		if done(&p) {
			return true
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return false
		}
	}
}
