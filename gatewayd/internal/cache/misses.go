package cache

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/kv"
)

const (
	// The cache remembers one missed span for each cacheBytesPerMiss of its size. That takes missBytes.
	cacheBytesPerMiss, missBytes = 1024, 80
	// boundsBytesMax limits the bounds of a span that is loaded for a miss, and so the memory of the queues.
	boundsBytesMax = 1 << 10
	// protectedMin is how long a read protects its segments from loads, even if two clients start the same scan at once.
	protectedMin = moment(10 * time.Second / tick)
	// noRoomPause follows a load that has found no room.
	noRoomPause = moment(time.Minute / tick)
)

// miss describes the last read of a span that the cache lacks.
type miss struct {
	at moment
	// cost includes the later pages of a list.
	cost Cost
	// pausedUntil suspends the loads of an unknown size. It is never while a load is queued or runs.
	pausedUntil moment
}

// missID identifies a span by its upper bound, which all pages of a list share.
func (c *Cache) missID(s kv.Span) uint64 { return maphash.String(c.misses.seed, s.Hi) }

// Missed records that a store has served a range, which also proves that the caller may read it. It queues a load if the
// span has been missed before. After a full queue, the next miss tries again.
func (c *Cache) Missed(r *etcdserverpb.RangeRequest, cost Cost) {
	s := kv.SpanOf(r.Key, r.RangeEnd)
	if len(s.Lo)+len(s.Hi) > boundsBytesMax || !slices.ContainsFunc(c.eligible, s.Within) || !c.lacks(r) {
		return
	}
	c.balance.Add(cost.bytes)
	if r.KeysOnly {
		cost.keys = 0
	}
	c.misses.Lock()
	defer c.misses.Unlock()
	id, now := c.missID(s), c.now()
	last, missedBefore := c.misses.byID[id]
	if r.Revision > 0 && len(r.RangeEnd) > 0 { // probably a later page of a list, whose first page names all its keys
		last.cost.bytes += cost.bytes
		last.cost.keys += cost.keys
		if missedBefore {
			c.misses.byID[id] = last
		}
		return
	}
	last.cost.count = max(last.cost.count, cost.count/2) // far fewer keys were those of another span, or are outdated
	l := &load{Span: s, since: max(1, min(last.at, now-protectedMin)), size: last.cost.size()}
	if cost.size() > 0 && r.Revision <= 0 {
		l.size, l.paid = cost.size(), true
	}
	queue := c.otherLoads
	if l.paid && l.size <= smallLoadBytes {
		queue = c.smallLoads
	}
	if missedBefore && last.pausedUntil != never && (l.size > 0 || last.pausedUntil <= now) && cost.keys <= walkKeysMax {
		select {
		case queue <- l:
			last.pausedUntil = never
		default:
		}
	}
	c.rememberLocked(id, miss{at: now, cost: cost, pausedUntil: last.pausedUntil})
}

// MissedTxn records that a store has served a transaction of ranges with a body of some bytes.
func (c *Cache) MissedTxn(r *etcdserverpb.TxnRequest, bytes int) {
	all := rangesOf(r)
	for _, keys := range all {
		c.Missed(&etcdserverpb.RangeRequest{Key: keys.GetKey(), RangeEnd: keys.GetRangeEnd()}, Cost{bytes: int64(bytes / len(all)), count: 1})
	}
}

// loadMissed makes one attempt, and charges it to the balance. After a failure, a later miss causes the next attempt.
func (c *Cache) loadMissed(ctx context.Context, l *load) error {
	err := errUnpaid
	if l.paid || c.balance.Load() >= 0 {
		err = c.load(ctx, l)
	}
	c.balance.Add(-l.read.bytes)
	c.misses.Lock()
	defer c.misses.Unlock()
	id := c.missID(l.Span)
	if err == nil {
		delete(c.misses.byID, id)
		return nil
	}
	last := miss{at: c.now(), cost: c.misses.byID[id].cost}
	if errors.Is(err, errNoRoom) {
		last.pausedUntil = last.at + noRoomPause
	}
	c.rememberLocked(id, last)
	c.Log.Debug("loading keys into the cache failed; stores serve them", "err", err)
	return err
}

// rememberLocked stores a miss. Beyond the limit it forgets a random one, which delays that span's load.
func (c *Cache) rememberLocked(id uint64, m miss) {
	c.misses.byID[id] = m
	for other := range c.misses.byID {
		if int64(len(c.misses.byID)) <= c.config.Bytes/cacheBytesPerMiss {
			return
		}
		delete(c.misses.byID, other)
	}
}
