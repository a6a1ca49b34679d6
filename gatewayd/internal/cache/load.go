package cache

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/store"
)

const (
	// Single keys and ranges have their own loaders and queues, because only ranges take a turn at a store.
	keyLoaders, keyLoadsMax     = 32, 1024
	rangeLoaders, rangeLoadsMax = 2, 256
	// boundsBytesMax limits the bounds of a span that is loaded for a miss, and so the memory of the queues.
	boundsBytesMax = 4 << 10
	// loadPause is the least time between two loads of a span. The other pauses follow errNoRoom and errTooLarge.
	loadPause     = time.Second
	noRoomPause   = 15 * time.Second
	tooLargePause = time.Minute
	// protectedMin is how long a read protects its segments from loads, even if two clients start the same scan at once.
	protectedMin = 10 * time.Second
	// silenceMax ends a load that receives nothing, so that a later one can use another store.
	silenceMax = time.Minute
	// sampleKeys is the number of keys from which the size of a range is estimated.
	sampleKeys = 16
)

var (
	errNoRoom   = errors.New("cache: the keys do not fit")
	errTooLarge = fmt.Errorf("%w into the empty cache", errNoRoom)
	// errOvertaken means that the recent revisions cannot bring the keys of a load up to date.
	errOvertaken = errors.New("cache: too many changes arrived during a load")
)

// load is a request to cache a span.
type load struct {
	span
	// since protects the segments that were used at that moment or later. The zero moment protects all segments.
	since moment
	// keys is the number of keys in the span, or 0 if it is unknown.
	keys int64
}

// missed records a read of a span that is not cached, and queues a load if it is the second one. A full queue drops the load.
func (c *Cache) missed(s span, now moment) {
	if len(s.lo)+len(s.hi) > boundsBytesMax || !slices.ContainsFunc(c.eligible, s.within) || c.misses.last(s.pages()) > now {
		return
	}
	last := c.misses.last(s)
	if last == 0 {
		c.misses.setFirst(s, now)
	}
	if last == 0 || last > now {
		return
	}
	c.misses.set(s, now)
	queue := c.rangeLoads
	if s.single() {
		queue = c.keyLoads
	}
	select {
	case queue <- load{span: s, since: max(1, min(last, now-moment(protectedMin/tick)))}:
		c.misses.set(s, now+moment(loadPause/tick))
	default:
	}
}

// Run loads keys until ctx ends, and returns its error.
func (c *Cache) Run(ctx context.Context) error {
	var loaders sync.WaitGroup
	for range keyLoaders {
		loaders.Go(func() { c.runLoader(ctx, c.keyLoads) })
	}
	for range rangeLoaders {
		loaders.Go(func() { c.runLoader(ctx, c.rangeLoads) })
	}
	c.runPreloads(ctx)
	loaders.Wait()
	return ctx.Err()
}

func (c *Cache) runLoader(ctx context.Context, queue <-chan load) {
	for {
		select {
		case l := <-queue:
			c.loadMissed(ctx, l)
		case <-ctx.Done():
			return
		}
	}
}

// loadMissed makes one attempt. After a failure, later misses cause the next one.
func (c *Cache) loadMissed(ctx context.Context, l load) {
	c.mu.Lock()
	wanted := c.mu.resets > 0 && !c.mu.segments.cover(l.span)
	wanted = wanted && (!l.single() || c.makeRoomLocked(l, segmentBytes+itemBytes)) // a load that cannot succeed needs no store
	c.mu.Unlock()
	if !wanted {
		return
	}
	var err error
	if !l.single() {
		l.keys, err = c.countKeys(ctx, l.span)
	}
	if err == nil {
		err = c.load(ctx, l)
	}
	switch {
	case err == nil:
		return
	case errors.Is(err, errTooLarge):
		c.misses.set(l.pages(), c.now()+moment(tooLargePause/tick))
	case errors.Is(err, errNoRoom) && !l.single():
		c.misses.set(l.span, c.now()+moment(noRoomPause/tick))
	}
	c.Log.Debug("loading keys into the cache failed; stores serve them", "err", err)
}

// makeRoomLocked reports whether some bytes fit in place of the segments within a load's span.
func (c *Cache) makeRoomLocked(l load, bytes int64) bool {
	return c.mu.segments.makeRoom(bytes-c.mu.segments.spare(l.span, c.now()), l.since)
}

// countKeys returns the number of keys in a range. It returns errTooLarge if the range would exceed the cache even if all
// its keys were like the smallest of a sample.
func (c *Cache) countKeys(ctx context.Context, s span) (count int64, err error) {
	at, _ := c.position()
	r := s.request(0)
	r.Limit = sampleKeys
	smallest := int64(math.MaxInt32)
	err = c.scan(ctx, r, at, func(items []keyspace.Item, chunk *storepb.ScanChunk) error {
		for i := range items {
			smallest = min(smallest, costOf(&items[i]))
		}
		count = chunk.Count
		return nil
	})
	if err == nil && smallest*count > c.capacity() {
		return count, errTooLarge
	}
	return count, err
}

// load reads a span at the cache's revision, and installs it chunk by chunk. If the change feed overtakes it, load continues
// at a later revision for as long as it makes progress. It gives up once the keys so far suggest twice the capacity.
func (c *Cache) load(ctx context.Context, l load) error {
	var keys, bytes int64
	for {
		at, _ := c.position()
		from := l.lo
		err := c.fetch(ctx, l.span, at, func(items []keyspace.Item, chunk *storepb.ScanChunk) error {
			part := l
			if !chunk.Last {
				if len(items) == 0 {
					return nil
				}
				part.hi = keySpan(items[len(items)-1].Key).hi
				keys += int64(len(items))
				bytes += (&segment{items: items}).cost()
				if bytes/keys*l.keys > 2*c.capacity() {
					return errTooLarge
				}
			}
			if part.empty() { // the previous chunk has ended with the last possible key
				return nil
			}
			err := c.install(part, items, at)
			if err == nil {
				l.lo = part.hi
			}
			return err
		})
		if !errors.Is(err, errOvertaken) || l.lo == from {
			return err
		}
	}
}

// install brings the keys of a span from an earlier position up to date, and adds them.
func (c *Cache) install(l load, items []keyspace.Item, at position) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	later, ok := c.mu.recent.after(at.revision)
	if !ok || c.mu.resets != at.resets {
		return errOvertaken
	}
	items, err := patch(items, changesIn(later, l.span, false), parseCopy)
	if err != nil {
		return err
	}
	if !c.makeRoomLocked(l, (&segment{span: l.span, items: items}).cost()) {
		return errNoRoom
	}
	var used moment
	if l.since != 0 {
		used = c.now()
	}
	c.mu.segments.replace(l.span, items, used)
	c.mu.segments.makeRoom(0, never) // the estimate omits the segments into which the keys are split
	return nil
}

// receiver takes the keys of one chunk.
type receiver func([]keyspace.Item, *storepb.ScanChunk) error

// fetch reads a span at the revision of a position. The store must have that very position, so it has no abandoned entries.
func (c *Cache) fetch(ctx context.Context, s span, at position, receive receiver) error {
	r := s.request(at.revision)
	if !s.single() {
		return c.scan(ctx, r, at, receive)
	}
	body, err := proto.Marshal(r)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, silenceMax)
	defer cancel()
	result, err := c.Reader.Read(limited, &storepb.ReadRequest{Kind: storepb.ReadRequest_RANGE, Body: body}, store.FloorAt(at.at, at.revision))
	if err != nil {
		return err
	}
	if result.Large {
		return c.scan(ctx, r, at, receive)
	}
	return receive.chunk(&storepb.ScanChunk{Kvs: result.Body, Last: true})
}

func (c *Cache) scan(ctx context.Context, r *etcdserverpb.RangeRequest, at position, receive receiver) error {
	body, err := proto.Marshal(r)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silenceMax, cancel)
	defer silence.Stop()
	req := &storepb.ScanRequest{
		Range: body, MinRevision: at.revision,
		Epoch: uint64(at.at.Epoch), MinIndex: uint64(at.at.Index), MinTerm: uint64(at.at.Term), MinLeadership: at.at.Leadership,
	}
	return c.Reader.Scan(ctx, req, func(chunk *storepb.ScanChunk) error {
		silence.Reset(silenceMax)
		return receive.chunk(chunk)
	})
}

// chunk decodes the key-values among the fields of a RangeResponse.
func (receive receiver) chunk(chunk *storepb.ScanChunk) error {
	var items []keyspace.Item
	for fields := chunk.Kvs; len(fields) > 0; {
		number, _, length := protowire.ConsumeField(fields)
		if length < 0 {
			return kv.ErrMalformed
		}
		if number == kv.FieldKvs {
			encoded, _ := protowire.ConsumeBytes(fields[protowire.SizeTag(number):])
			it, err := parseCopy(encoded)
			if err != nil {
				return err
			}
			items = append(items, it)
		}
		fields = fields[length:]
	}
	return receive(items, chunk)
}
