package cache

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// patience is how long a read waits for the cache to reach its floor. A batch usually arrives within a millisecond.
const patience = 10 * time.Millisecond

// Answer is the result of a read. Its keys and values must not be modified.
type Answer struct {
	Revision int64
	Term     uint64
	// TxnResult has the result of a transaction. The result of a range is the only element of its Ranges.
	kv.TxnResult
}

// keyRange is the part of a request that names keys.
type keyRange interface {
	GetKey() []byte
	GetRangeEnd() []byte
}

// query is a range or a transaction.
type query struct {
	serializable bool
	// poll is true for the poll of a backup, which counts as neither a hit nor a miss.
	poll bool
	// all are the ranges that the query may read. It is not empty.
	all      []keyRange
	evaluate func(*reading, *Answer) error
}

// Range serves a valid range. It returns nil without an error if a store must serve it. If the key-values exceed bytesMax,
// and that is not 0, the result is Large and does not count as a read.
func (c *Cache) Range(ctx context.Context, r *etcdserverpb.RangeRequest, floor store.Floor, bytesMax int) (*Answer, error) {
	if c == nil {
		return nil, nil
	}
	evaluate := func(read *reading, a *Answer) error { return a.addRange(read, r, bytesMax) }
	poll := r.CountOnly && request.Of(ctx).IsPoll()
	return c.read(ctx, query{serializable: r.Serializable, poll: poll, all: []keyRange{r}, evaluate: evaluate}, floor)
}

// Txn serves a valid transaction whose operations are all ranges. It returns nil without an error if a store must serve
// it, as for key-values beyond bytesMax.
func (c *Cache) Txn(ctx context.Context, r *etcdserverpb.TxnRequest, serializable bool, floor store.Floor, bytesMax int) (*Answer, error) {
	evaluate := func(read *reading, a *Answer) error { return a.addTxn(read, r, bytesMax) }
	q := query{serializable: serializable, all: rangesOf(r), evaluate: evaluate}
	if c == nil || len(q.all) == 0 { // only a store knows whether the caller may send an empty transaction
		return nil, nil
	}
	return c.read(ctx, q, floor)
}

// rangesOf returns the ranges of all comparisons and operations of a transaction.
func rangesOf(r *etcdserverpb.TxnRequest) (all []keyRange) {
	for _, compare := range r.Compare {
		all = append(all, compare)
	}
	for _, op := range slices.Concat(r.Success, r.Failure) {
		all = append(all, op.GetRequestRange())
	}
	return all
}

func (a *Answer) addRange(read *reading, r *etcdserverpb.RangeRequest, bytesMax int) error {
	keys, err := read.sourceFor(r)
	if err != nil {
		return err
	}
	ranged, err := kv.Range(keys, r, kv.Limits{Bytes: bytesMax})
	a.Ranges = append(a.Ranges, ranged)
	return err
}

func (a *Answer) addTxn(read *reading, r *etcdserverpb.TxnRequest, bytesMax int) (err error) {
	read.comparesValues = slices.ContainsFunc(r.Compare, func(c *etcdserverpb.Compare) bool { return c.Target == etcdserverpb.Compare_VALUE })
	a.TxnResult, err = kv.ReadTxn(snapshot{reading: read}, r, kv.Limits{Bytes: bytesMax}, func(r *etcdserverpb.RangeRequest) (kv.Source, error) {
		if r.Revision < 0 { // a store decides whether that revision is compacted
			return nil, errUnknown
		}
		return read.sourceFor(r)
	})
	if a.Large {
		return errUnknown
	}
	return err
}

// read evaluates a query once the cache has reached floor, and counts the result. It also records whether reads of past
// revisions are likely to follow. A Large result can be the first page of a stream, whose other pages are such reads.
func (c *Cache) read(ctx context.Context, q query, floor store.Floor) (*Answer, error) {
	read := &reading{cache: c, now: c.now()}
	answer, at, reached := c.evaluate(read, q, floor)
	if !reached && !c.lacks(q.all[0]) && c.awaitFloor(ctx, floor) {
		answer, at, _ = c.evaluate(read, q, floor)
	}
	for _, r := range q.all {
		known, err := c.MayRead(ctx, at.authVersion, r.GetKey(), r.GetRangeEnd())
		if err != nil && answer != nil {
			return nil, err
		}
		if err != nil || !known {
			answer = nil
		}
	}
	large := answer != nil && len(answer.Ranges) == 1 && answer.Ranges[0].Large
	if large || slices.ContainsFunc(q.all, needsPast) {
		c.pastNeededUntil.Store(int64(read.now + pastNeededFor))
	}
	if !large && !q.poll {
		c.counts[countOf(q.serializable, answer != nil)].Add(1)
	}
	return answer, nil
}

// needsPast reports whether a range names a revision, or can be the first page of a list whose other pages name one.
func needsPast(keys keyRange) bool {
	r, _ := keys.(*etcdserverpb.RangeRequest) // nil for a comparison
	return r.GetRevision() > 0 || (r.GetLimit() > 0 && len(r.GetRangeEnd()) > 0)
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
	s := kv.SpanOf(r.GetKey(), r.GetRangeEnd())
	c.mu.RLock()
	defer c.mu.RUnlock()
	return !s.Empty() && !c.mu.segments.cover(s)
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
