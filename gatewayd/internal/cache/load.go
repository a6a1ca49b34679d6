package cache

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/store"
)

const (
	// A load of a known size up to smallLoadBytes needs one batched read, so many run at once. Other loads may need a
	// store's turn to scan, or may overdraw the balance. Each kind has a queue of queuedLoadsMax.
	smallLoadBytes               = 256 << 10
	smallLoadsMax, otherLoadsMax = 1024, 4
	queuedLoadsMax               = 8192
	// silenceMax ends a load that receives nothing, so that a later one can use another store.
	silenceMax = time.Minute
)

var (
	errNoRoom = errors.New("cache: the keys do not fit")
	errUnpaid = errors.New("cache: the misses have not paid for the keys")
	errLarge  = errors.New("cache: the keys need a scan")
	// errOvertaken means that the recent revisions cannot bring the keys of a load up to date.
	errOvertaken = errors.New("cache: too many changes arrived during a load")
)

// load is an attempt to cache a span. Its lower bound advances as the keys are installed.
type load struct {
	kv.Span
	// since protects the segments that were used at that moment or later. It is 0 for a preload, which evicts nothing.
	since moment
	// size is the room that the span needs, or 0 if that is unknown. reserved is the room that the load holds unfilled.
	size, reserved int64
	// budget is the bytes of the misses that pay for the load. A probe has none, and keeps the span's price in priceMin.
	budget, priceMin int64
	read             Cost
}

// Run loads keys until ctx ends, and returns its error.
func (c *Cache) Run(ctx context.Context) error {
	var running errgroup.Group
	running.Go(func() error { return c.runLoads(ctx, c.smallLoads, smallLoadsMax) })
	running.Go(func() error { return c.runLoads(ctx, c.otherLoads, otherLoadsMax) })
	if c.config.Preload {
		c.runPreloads(ctx)
	}
	return running.Wait()
}

func (c *Cache) runLoads(ctx context.Context, queue <-chan *load, limit int) error {
	var loads errgroup.Group
	loads.SetLimit(limit)
	for {
		select {
		case l := <-queue:
			loads.Go(func() error { return c.loadMissed(ctx, l) })
		case <-ctx.Done():
			_ = loads.Wait() // each load has logged its error
			return ctx.Err()
		}
	}
}

// load reserves the room of a span, reads the span at the cache's revision, and installs it chunk by chunk. If the change
// feed overtakes it, load continues at a later revision for as long as it makes progress. Except for a preload, a
// scan needs a known size, and ends when the load has read twice that size.
func (c *Cache) load(ctx context.Context, l *load) error {
	c.mu.Lock()
	bytes := l.size
	if bytes > 0 && bytes <= c.mu.segments.capacity {
		bytes -= c.mu.segments.spare(l.Span, c.now())
	}
	fits := c.mu.resets > 0 && c.reserveLocked(l, max(bytes, segmentBytes))
	if !fits {
		c.mu.Unlock()
		return errNoRoom
	}
	c.mu.loads++
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.loads--
		c.mu.segments.reserved -= l.reserved
		l.reserved = 0
	}()
	for {
		at, _ := c.position()
		from := l.Lo
		r := &etcdserverpb.RangeRequest{Revision: at.revision}
		r.Key, r.RangeEnd = l.Wire()
		err := c.fetch(ctx, r, at, l.size > 0 || l.since == 0, func(chunk *storepb.ScanChunk) error { return c.receive(l, chunk, at) })
		if !errors.Is(err, errOvertaken) || l.Lo == from {
			return err
		}
	}
}

// reserveLocked raises the room that a load holds to some bytes. If they do not fit, it evicts nothing and returns false.
func (c *Cache) reserveLocked(l *load, bytes int64) bool {
	more := max(0, bytes-l.reserved)
	if !c.mu.segments.makeRoom(more, l.since) {
		return false
	}
	l.reserved += more
	c.mu.segments.reserved += more
	return true
}

// fetch passes the chunks of a range to each, which must copy what it keeps. The store must have the very position at, so
// it has no abandoned entries. Unless mayScan is true, fetch returns errLarge for a range that exceeds one batched read.
func (c *Cache) fetch(ctx context.Context, r *etcdserverpb.RangeRequest, at position, mayScan bool, each func(*storepb.ScanChunk) error) error {
	r.Serializable = true
	body, err := proto.Marshal(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silenceMax, cancel)
	defer silence.Stop()
	result, err := c.Reader.Read(ctx, &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: body}, store.FloorAt(at.at, at.revision))
	switch {
	case err != nil:
		return err
	case !result.Large:
		defer store.ChunkPool{}.Put(new(result.Body))
		return each(&storepb.ScanChunk{Kvs: result.Body, Last: true})
	case !mayScan:
		return errLarge
	}
	req := &storepb.ScanRequest{
		Range: body, MinRevision: at.revision,
		Epoch: uint64(at.at.Epoch), MinIndex: uint64(at.at.Index), MinTerm: uint64(at.at.Term), MinLeadership: at.at.Leadership,
	}
	return c.Reader.Scan(ctx, req, func(chunk *storepb.ScanChunk) error {
		silence.Reset(silenceMax)
		defer store.ChunkPool{}.Put(new(chunk.Kvs))
		return each(chunk)
	})
}

// receive decodes and installs the next chunk of a load.
func (c *Cache) receive(l *load, chunk *storepb.ScanChunk, at position) error {
	if l.size > 0 && l.read.bytes > 2*l.size {
		return errNoRoom
	}
	kvs, err := l.read.Add(chunk)
	if err != nil || (len(kvs) == 0 && !chunk.Last) {
		return err
	}
	items := make([]keyspace.Item, len(kvs))
	for i := range kvs {
		items[i], err = parseCopy(kvs[i])
		if err != nil {
			return err
		}
	}
	part := l.Span
	if !chunk.Last {
		part.Hi = kv.SpanOf(items[len(items)-1].Key, nil).Hi
	}
	if part.Empty() { // the previous chunk has ended with the last possible key
		return nil
	}
	return c.install(l, part, items, at)
}

// install brings the next part of a load from an earlier position up to date, and adds it. If the reserved room is too
// small, for example because keys have grown, install evicts by the same rule as the reservation.
func (c *Cache) install(l *load, part kv.Span, items []keyspace.Item, at position) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	later, ok := c.mu.recent.after(at.revision)
	if !ok || c.mu.resets != at.resets {
		return errOvertaken
	}
	items, err := patch(items, changesIn(later, part, false), parseCopy)
	if err != nil {
		return err
	}
	var used moment
	if l.since != 0 {
		used = c.now()
	}
	all := c.mu.segments
	bytes := (&segment{Span: part, items: items}).cost() - all.spare(part, c.now())
	if !c.reserveLocked(l, bytes) {
		return errNoRoom
	}
	l.reserved -= bytes
	all.reserved -= bytes
	l.Lo = part.Hi
	all.replace(part, items, used)
	all.makeRoom(0, never) // bytes omits the segments into which the keys are split
	return nil
}
