package cache

import (
	"context"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

const (
	// recentBytesMax limits the room of the recent revisions, which is otherwise an eighth of the cache.
	recentBytesMax = 8 << 20
	// The recent revisions fill only their room divided by quietDivisor while no load or read needs them.
	quietDivisor = 16
	// pastNeededFor is how long they may fill all their room after a read has shown a need for past revisions.
	pastNeededFor = moment(10 * time.Minute / tick)
)

const refusalLogInterval = time.Minute

// Reader reads at a store. store.Reader implements it.
type Reader interface {
	Read(ctx context.Context, read *storepb.ReadRequest, floor store.Floor) (store.Result, error)
	Scan(ctx context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error
}

// Deps are the dependencies of a Cache.
type Deps struct {
	Reader Reader
	// MayRead returns an error unless the caller of ctx may read a range. known is false if the gateway's users and
	// roles are older than version.
	MayRead func(ctx context.Context, version uint64, key, end []byte) (known bool, err error)
	Log     *slog.Logger
}

// Config says what is cached.
type Config struct {
	// Bytes limits the memory.
	Bytes int64
	// Prefixes, unless it is empty, restricts the cache to the keys with these prefixes.
	Prefixes []string
	// Preload makes the cache keep all keys that fit, also those that nobody reads.
	Preload bool
}

// Cache is safe for concurrent use. Range and Txn of a nil Cache leave every read to a store.
type Cache struct {
	Deps
	config Config
	// eligible are the keys that may be cached.
	eligible []kv.Span
	began    time.Time
	// recentRoom is the part of Config.Bytes that is set aside for the recent revisions.
	recentRoom int64
	// smallLoads and otherLoads queue the loads that misses have caused. emptied has a token after a Reset.
	smallLoads, otherLoads chan *load
	emptied                chan struct{}
	// counts is indexed by countOf.
	counts [4]atomic.Int64
	// balance is the budgets of all finished loads less the bytes that they have read.
	balance atomic.Int64
	// pastNeededUntil is the moment until which the cache expects reads of past revisions.
	pastNeededUntil atomic.Int64
	// refusals limits the log messages about ranges that do not fit.
	refusals rate.Sometimes

	misses struct {
		sync.Mutex
		seed maphash.Seed
		byID map[uint64]miss
	}

	mu struct {
		sync.RWMutex
		position
		segments *segments
		recent   recent
		// loads counts the running loads. Each needs the revisions since its start.
		loads int
		// moved is closed and replaced when the position changes.
		moved chan struct{}
	}
}

// position is the state of the change feed at which the contents are.
type position struct {
	resets            uint64 // 0 before the first position
	at                logid.ID
	term, authVersion uint64
	revision, compact int64
	// preloaded is true once the attempt to load all keys has ended, or if none is made.
	preloaded bool
}

// New returns an empty Cache. It loads nothing without Run.
func New(cfg Config, d Deps) *Cache {
	c := &Cache{
		Deps: d, config: cfg, eligible: spansOf(cfg.Prefixes), began: time.Now(), emptied: make(chan struct{}, 1),
		smallLoads: make(chan *load, queuedLoadsMax), otherLoads: make(chan *load, queuedLoadsMax),
		refusals: rate.Sometimes{Interval: refusalLogInterval},
	}
	c.misses.seed, c.misses.byID = maphash.MakeSeed(), map[uint64]miss{}
	c.recentRoom = min(cfg.Bytes/8, recentBytesMax)
	c.mu.segments = newSegments(cfg.Bytes - c.recentRoom - cfg.Bytes/cacheBytesPerMiss*missBytes)
	c.mu.moved = make(chan struct{})
	return c
}

// now returns the present time, which is after the zero moment.
func (c *Cache) now() moment { return 1 + moment(time.Since(c.began)/tick) }

func (c *Cache) position() (position, <-chan struct{}) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.position, c.mu.moved
}

func (c *Cache) announceLocked() {
	close(c.mu.moved)
	c.mu.moved = make(chan struct{})
}

// Accept applies the next batch of the change feed. If its events are omitted, Accept drops the segments that they may change.
func (c *Cache) Accept(b *buspb.Batch) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var idleBefore moment
	if !c.config.Preload {
		idleBefore = c.mu.segments.idleBefore(c.now())
	}
	recentBytes := c.recentLimitLocked()
	for _, r := range b.Revisions {
		c.mu.recent.add(r, recentBytes)
		for _, e := range r.Events {
			err := c.mu.segments.apply(e, idleBefore)
			if err != nil {
				return err
			}
		}
	}
	if b.Omitted != nil || c.mu.segments.bytes+c.mu.segments.reserved == 0 { // an empty cache needs no past
		c.mu.recent.reset(b.Revision)
	}
	if b.Omitted != nil {
		c.mu.segments.dropIf(func(s kv.Span) bool { return bus.MayHold(b.Omitted, []byte(s.Lo), []byte(s.Hi)) })
		c.preloadSoon()
	}
	c.mu.segments.makeRoom(0, never)
	p := &c.mu.position
	p.at, p.term, p.authVersion = logid.FromProto(b.At), b.RaftTerm, b.AuthRevision
	p.revision, p.compact = b.Revision, max(p.compact, b.CompactRevision)
	c.announceLocked()
	return nil
}

// recentLimitLocked returns the bytes that the recent revisions may fill now. With Config.Preload that is always all
// their room, because no store may be reachable when the first read of a past revision arrives.
func (c *Cache) recentLimitLocked() int64 {
	if c.config.Preload || c.mu.loads > 0 || c.now() < moment(c.pastNeededUntil.Load()) {
		return c.recentRoom
	}
	return c.recentRoom / quietDivisor
}

// Compacted reports a compaction before its batch arrives. A compaction creates no revision, so nothing else would keep its
// client from reading compacted revisions.
func (c *Cache) Compacted(revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.compact = max(c.mu.compact, revision)
}

// Reset empties the cache, because the change feed continues at p after a gap.
func (c *Cache) Reset(p bus.Position) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.position = position{
		resets: c.mu.resets + 1, at: p.At, term: uint64(p.Term), authVersion: p.AuthRevision, revision: p.Revision, compact: p.CompactRevision,
		preloaded: !c.config.Preload,
	}
	c.mu.recent.reset(p.Revision)
	c.mu.segments.dropIf(func(kv.Span) bool { return true })
	c.announceLocked()
	c.preloadSoon()
}

// Stats describes a Cache.
type Stats struct {
	Hits, Misses int64
	// SerializableReads counts the serializable reads, and SerializableMisses those of them that needed a store.
	SerializableReads, SerializableMisses int64
	Bytes, CapacityBytes                  int64
	Revision                              int64
	// Ready is true once the cache follows the change feed and any preload has ended. Complete is true while it has all keys.
	Ready, Complete bool
}

func countOf(serializable, hit bool) (index int) {
	if serializable {
		index += 2
	}
	if hit {
		index++
	}
	return index
}

// Stats returns the present state.
func (c *Cache) Stats() Stats {
	count := func(serializable, hit bool) int64 { return c.counts[countOf(serializable, hit)].Load() }
	s := Stats{SerializableMisses: count(true, false), CapacityBytes: c.config.Bytes}
	s.SerializableReads = s.SerializableMisses + count(true, true)
	s.Hits, s.Misses = count(false, true)+count(true, true), count(false, false)+s.SerializableMisses
	c.mu.RLock()
	defer c.mu.RUnlock()
	s.Bytes, s.Revision = c.mu.segments.bytes+c.mu.recent.bytes, c.mu.revision
	s.Ready = c.mu.preloaded
	s.Complete = !slices.ContainsFunc(c.eligible, func(all kv.Span) bool { return !c.mu.segments.cover(all) })
	return s
}
