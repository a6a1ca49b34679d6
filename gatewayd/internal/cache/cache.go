// Package cache serves reads from a gateway's memory. Within a memory budget, it holds the current version of all
// keys, or of the keys with the configured prefixes, and their most recent changes. It serves a serializable read
// at once, and a linearizable read when it has reached that read's read index. It evaluates ranges with the same
// code as a store (services/kv).
//
// # Stages
//
//  1. Accept applies each batch of the change feed, in order, to the same keyspace structure that a store uses.
//  2. Load fetches the existing keys from a store, with one scan per prefix, while batches continue to arrive.
//     The cache starts to serve reads when the batches have reached the revision of the last scan.
//  3. Reset discards the contents and starts a new load after a gap that no store can close. The cache also
//     reloads when keys that had exceeded the budget fit again.
//  4. Range returns a response, or reports a miss so that a store serves the read. It misses if the keys or the
//     revision are not cached, if the read is too large, or if the cache is behind.
//
// # Invariants
//
//  1. A response equals the response of a store at the revision in its header.
//  2. That revision is never below the minimum that the caller passed.
//  3. Permissions are checked after the read, against users and roles that are at least as new as the data.
//
// # Goroutines
//
// The change feed calls Accept and Reset one at a time, and Run loads. Any number of goroutines may call Range.
package cache

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
)

// Deps is what a Cache asks.
type Deps struct {
	// Scan reads a large range at a store. store.Reader has it.
	Scan func(ctx context.Context, req *storepb.ScanRequest, each func(*storepb.ScanChunk) error) error
	// MayRead says whether the caller of ctx may read a range, as of a version of
	// users and roles or a later one; known is false if that is not here yet.
	MayRead func(ctx context.Context, version uint64, key, end []byte) (known bool, err error)
	Log     *slog.Logger
}

// Cache is safe for concurrent use.
type Cache struct {
	Deps
	spans  spans
	keys   *keyspace.Keyspace
	recent recent

	// auth is the version of users and roles that goes with what can be read. It
	// is set before the keys of its batch change.
	auth     atomic.Uint64
	position atomic.Pointer[position]
	reload   chan struct{}

	// loading guards changes of the position, and against a scan that outlives a Reset.
	loading sync.Mutex

	// need is about what all keys would take of the keyspace's budget.
	need   atomic.Int64
	budget int64
	reset  time.Time // the last one; of the goroutine that accepts

	hits, misses atomic.Int64
}

// position is how far the cache has come. It is immutable.
type position struct {
	life     uint64 // counts Resets
	at       logid.ID
	term     uint64
	revision int64
	compact  int64
	// loaded is the revision from which on everything is here; 0 is not yet.
	loaded int64
	// partial is the revision that the parts of an unfinished load hold from.
	partial int64
	next    chan struct{} // closed when there is a later one
}

// Config says what is cached.
type Config struct {
	// Bytes bounds the memory, of which an eighth is for the last revisions.
	Bytes int64
	// Prefixes of the keys that are kept; none is all keys.
	Prefixes []string
}

// New returns an empty Cache; Run must run beside it.
func New(cfg Config, d Deps) *Cache {
	c := &Cache{Deps: d, spans: spansOf(cfg.Prefixes), reload: make(chan struct{}, 1)}
	c.recent.bytesMax = cfg.Bytes / 8
	c.budget = cfg.Bytes - c.recent.bytesMax
	// Deleted keys are of use as far back as the ring reaches; more would fill a small budget.
	remembered := min(c.recent.bytesMax/eventOverheadBytes+1, keyspace.RecentMaxDefault)
	c.keys = keyspace.New(keyspace.Config{BudgetBytes: c.budget, RecentMax: int(remembered)})
	c.position.Store(&position{next: make(chan struct{})})
	return c
}

// moveLocked publishes a changed position, under the loading lock.
func (c *Cache) moveLocked(change func(*position)) {
	before := c.position.Load()
	after := *before
	after.next = make(chan struct{})
	change(&after)
	c.position.Store(&after)
	close(before.next)
}

// Accept applies the next batch of the change feed. It resets the cache if the events are omitted.
func (c *Cache) Accept(b *buspb.Batch) error {
	c.auth.Store(b.AuthRevision)
	for _, r := range b.Revisions {
		if err := c.apply(r); err != nil {
			return err
		}
	}
	if b.Omitted != nil || c.fitsAgain() {
		c.Reset(bus.Position{At: logid.FromProto(b.At), Revision: b.Revision, CompactRevision: b.CompactRevision, AuthRevision: b.AuthRevision, Term: logid.Term(b.RaftTerm)})
		return nil
	}
	c.loading.Lock()
	defer c.loading.Unlock()
	c.moveLocked(func(p *position) {
		p.at, p.term, p.revision, p.compact = logid.FromProto(b.At), b.RaftTerm, b.Revision, max(p.compact, b.CompactRevision)
	})
	return nil
}

// reloadEvery bounds how often keys that come and go have everything read anew.
const reloadEvery = time.Minute

// fitsAgain tells whether a keyspace that has given up ranges would now have room to spare.
func (c *Cache) fitsAgain() bool {
	return c.need.Load() < c.budget/4*3 && c.position.Load().loaded != 0 && !c.keys.Complete() && time.Since(c.reset) >= reloadEvery
}

// cost is that of an encoded key-value, a little too high; 0 for none.
func cost(key []byte, encoded int) int64 {
	if encoded == 0 {
		return 0
	}
	return keyspace.Cost(len(key), encoded-len(key))
}

func (c *Cache) apply(r *buspb.Revision) error {
	items := slices.Grow(make([]keyspace.Item, 0, 1), len(r.Events)) // a single item stays on the stack
	for _, e := range r.Events {
		if !c.spans.cover(e.Key, nil) {
			continue
		}
		it := keyspace.Item{Key: e.Key}
		c.need.Add(-cost(e.Key, len(e.PrevKv)))
		if !e.Delete {
			c.need.Add(cost(e.Key, len(e.Kv)))
			var err error
			if it, err = kv.Parse(e.Kv); err != nil {
				return err
			}
		}
		items = append(items, it)
	}
	c.recent.add(r)
	w := c.keys.Begin()
	for i := range items {
		if items[i].Exists() {
			w.Put(items[i])
		} else {
			w.Delete(items[i].Key, r.Revision)
		}
	}
	w.Commit(r.Revision)
	c.keys.Committed(r.Revision) // stores have it
	return nil
}

// Compacted tells of a compaction ahead of its batch. It makes no revision, so no floor
// would keep the client that asked for it from reading what is gone.
func (c *Cache) Compacted(revision int64) {
	c.loading.Lock()
	defer c.loading.Unlock()
	c.moveLocked(func(p *position) { p.compact = max(p.compact, revision) })
}

// Reset forgets everything: what lies between here and p cannot be had as batches.
func (c *Cache) Reset(p bus.Position) {
	c.loading.Lock()
	defer c.loading.Unlock()
	c.moveLocked(func(now *position) { // first, for those who are reading
		*now = position{life: now.life + 1, at: p.At, term: uint64(p.Term), revision: p.Revision, compact: p.CompactRevision, next: now.next}
	})
	c.auth.Store(p.AuthRevision)
	c.need.Store(0)
	c.reset = time.Now()
	c.recent.reset(p.Revision)
	c.keys.Reset()
	c.keys.Begin().Commit(p.Revision)
	select {
	case c.reload <- struct{}{}:
	default:
	}
}

// loadPause is the pause before a failed load is tried again.
const loadPause = time.Second

// Run loads after each Reset until ctx ends, and returns its error.
func (c *Cache) Run(ctx context.Context) error {
	for {
		select {
		case <-c.reload:
		case <-ctx.Done():
			return ctx.Err()
		}
		for ctx.Err() == nil {
			err := c.load(ctx)
			if err == nil {
				break
			}
			c.Log.Info("loading the cache failed; retrying", "err", err)
			_ = clock.Sleep(ctx, loadPause)
		}
	}
}

// Stats are for metrics.
type Stats struct {
	Hits, Misses, Bytes int64
	Revision            int64
	// Ready: everything was loaded.
	Ready bool
	// Complete: and it is within the budget. Else only single keys are answered.
	Complete bool
}

// Stats are those of now.
func (c *Cache) Stats() Stats {
	p := c.position.Load()
	return Stats{Hits: c.hits.Load(), Misses: c.misses.Load(), Bytes: c.keys.Bytes() + c.recent.bytes(), Revision: p.revision, Ready: p.loaded != 0, Complete: c.keys.Complete()}
}
