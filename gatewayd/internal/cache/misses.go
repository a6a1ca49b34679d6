package cache

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"math"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

const (
	// The cache remembers one missed span for each cacheBytesPerMiss of its size. That takes missBytes.
	cacheBytesPerMiss = 1024
	missBytes         = 96
	// boundsBytesMax limits the bounds of a span that is loaded for a miss, and so the memory of the queues.
	boundsBytesMax = 1 << 10
	// protectedMin is how long a read protects its segments from loads, even if two clients start the same scan at once.
	protectedMin = moment(10 * time.Second / tick)
	// priceFactor times the bytes of a span pay for measuring it, for loading it, and for an error in their estimate.
	priceFactor = 3
	// Once in each probeInterval, a miss tries one batched read at any price, because the span may have shrunk.
	probeInterval = moment(time.Minute / tick)
	// loading is the price of a span while its load is queued or runs.
	loading = math.MaxInt64
)

// miss is the account of a span that the cache lacks.
type miss struct {
	// at and cost describe the last read. A list in pages is one read.
	at   moment
	cost Cost
	// page is a hash of the lower bound of the last later page. A page that is read again counts as a read of its own.
	page uint64
	// saved is the bytes of the misses that no load has spent. A load of an unknown size waits until it reaches price.
	saved, price int64
}

// missID identifies a span by its upper bound, which all pages of a list share.
func (c *Cache) missID(s kv.Span) uint64 { return maphash.String(c.misses.seed, s.Hi) }

// Missed records that a store has served a range, which also proves that the caller may read it. It queues a load if the
// span has been missed before, and the misses have paid for the load. After a full queue, the next miss tries again.
func (c *Cache) Missed(r *etcdserverpb.RangeRequest, cost Cost) { c.missed(r, cost, nil) }

// missed implements Missed. When a load is due and version is not nil, missed first tries to take that version. A taken
// key, or one that does not fit, has cost no read, so the whole budget goes to the balance.
func (c *Cache) missed(r *etcdserverpb.RangeRequest, cost Cost, version *found) {
	s := kv.SpanOf(r.Key, r.RangeEnd)
	if len(s.Lo)+len(s.Hi) > boundsBytesMax || !slices.ContainsFunc(c.eligible, s.Within) || !c.lacks(r) {
		return
	}
	c.misses.Lock()
	defer c.misses.Unlock()
	id, now := c.missID(s), c.now()
	m, missedBefore := c.misses.byID[id]
	m.saved += cost.bytes
	page := maphash.String(c.misses.seed, s.Lo)
	if page != m.page && m.cost.keys > 0 && cost.keys > 0 && cost.count <= m.cost.count-m.cost.keys { // a later page of a list
		m.page = page
		m.cost.bytes += cost.bytes
		m.cost.keys += cost.keys
		m.cost.hidesSize = m.cost.hidesSize || r.KeysOnly
		c.misses.byID[id] = m
		return
	}
	cost.hidesSize = r.KeysOnly || r.Revision > 0
	m.cost.count = max(m.cost.count, cost.count/2) // far fewer keys were those of another span, or are outdated
	l := &load{Span: s, since: max(1, min(m.at, now-protectedMin)), size: cmp.Or(cost.size(), m.cost.size()), budget: m.saved}
	if l.size == 0 && m.saved < m.price {
		l.budget = 0
		l.priceMin = m.price
	}
	if missedBefore && m.price != loading && (l.priceMin == 0 || now/probeInterval > m.at/probeInterval) && cost.keys <= walkKeysMax {
		err := c.take(l, version)
		switch {
		case err == nil:
			c.balance.Add(l.budget)
			delete(c.misses.byID, id)
			return
		case errors.Is(err, errNoRoom):
			c.balance.Add(l.budget)
			m.saved -= l.budget
		case c.enqueue(l):
			m.saved -= l.budget
			m.price = loading
		}
	}
	m.at = now
	m.cost = cost
	c.rememberLocked(id, m)
}

// enqueue adds a load to the queue for its size. It returns false if that queue is full.
func (c *Cache) enqueue(l *load) bool {
	queue := c.otherLoads
	if l.size > 0 && l.size <= smallLoadBytes {
		queue = c.smallLoads
	}
	select {
	case queue <- l:
		return true
	default:
		return false
	}
}

// MissedTxn records that a store has served a transaction of ranges. The uncached ranges share the bytes of its body.
func (c *Cache) MissedTxn(r *etcdserverpb.TxnRequest, bytes int) {
	lacking := slices.DeleteFunc(rangesOf(r), func(keys keyRange) bool { return !c.lacks(keys) })
	for _, keys := range lacking {
		share := Cost{bytes: int64(max(1, (bytes+chunkBytes)/len(lacking))), count: 1}
		c.Missed(&etcdserverpb.RangeRequest{Key: keys.GetKey(), RangeEnd: keys.GetRangeEnd()}, share)
	}
}

// loadMissed makes one attempt to load a span. After a failure, it sets the price of the next attempt.
func (c *Cache) loadMissed(ctx context.Context, l *load) error {
	s := l.Span
	id := c.missID(l.Span)
	err := errUnpaid
	if l.size > 0 || c.balance.Load()+l.budget >= 0 {
		err = c.load(ctx, l)
	}
	price := priceFactor * l.read.bytes
	if errors.Is(err, errLarge) {
		price, err = c.measureAndLoad(ctx, l)
	}
	c.balance.Add(l.budget - l.read.bytes)
	if errors.Is(err, errNoRoom) && l.size > smallLoadBytes {
		c.refusals.Do(func() {
			c.Log.Info("a range does not fit into the cache beside the keys in use, so stores serve it; raise --cache-bytes",
				"key", strconv.Quote(s.Lo), "range-end", strconv.Quote(s.Hi), "needed-bytes-min", l.size, "usable-bytes", c.mu.segments.capacity)
		})
	}
	c.misses.Lock()
	defer c.misses.Unlock()
	if err == nil {
		delete(c.misses.byID, id)
		return nil
	}
	m := c.misses.byID[id]
	m.at = c.now()
	m.price = max(price, l.priceMin)
	c.rememberLocked(id, m)
	c.Log.Debug("loading keys into the cache failed; stores serve them", "err", err)
	return err
}

// measureAndLoad reads a span in pages to find its size, and loads it if that took at most half of the budget. Unlike a
// scan, pages cost nothing beyond the point at which the budget ends. It returns the price of another attempt.
func (c *Cache) measureAndLoad(ctx context.Context, l *load) (price int64, err error) {
	c.mu.RLock()
	at := c.mu.position
	capacity := c.mu.segments.capacity
	gap, found := c.mu.segments.firstGap(l.Span)
	if found && gap.Hi != l.Hi && c.mu.segments.cover(kv.Span{Lo: gap.Hi, Hi: l.Hi}) { // later pages are cached, and pay nothing
		l.Span = gap
	}
	c.mu.RUnlock()
	price = smallLoadBytes
	page := &etcdserverpb.RangeRequest{Limit: segmentKeysMax}
	page.Key, page.RangeEnd = l.Wire()
	for 2*l.read.bytes+smallLoadBytes <= l.budget {
		if l.read.size() > 0 {
			return price, c.load(ctx, l)
		}
		before := l.read
		err = c.fetch(ctx, page, at, page.Limit == 1, func(chunk *storepb.ScanChunk) error {
			kvs, err := l.read.Add(chunk)
			if len(kvs) == 0 {
				return err
			}
			last, err := kv.Parse(kvs[len(kvs)-1])
			page.Key = []byte(kv.SpanOf(last.Key, nil).Hi)
			return err
		})
		if errors.Is(err, errLarge) {
			page.Limit /= 2
			continue
		}
		l.read.count += before.keys
		l.size = max(l.read.size(), memoryOf(l.read.bytes, l.read.count))
		// The first values may be far larger than the others, so the budget limits the estimate too.
		price = smallLoadBytes + priceFactor*min(capacity, 2*l.budget, l.read.bytes*l.read.count/max(1, l.read.keys))
		// A store may refuse all pages because it takes long to count the keys. A scan for each key would be far worse.
		if err != nil || l.size > capacity || (page.Limit == 1 && l.read.count > walkKeysMax) {
			return price, cmp.Or(err, errNoRoom)
		}
		page.Limit = 1 + page.Limit*(smallLoadBytes/2)/(l.read.bytes-before.bytes)
	}
	return price, errUnpaid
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
