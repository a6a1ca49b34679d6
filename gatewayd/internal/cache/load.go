package cache

import (
	"bytes"
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/keyspace"
	"github.com/quartet-kv/quartet/services/kv"
)

// errSuperseded ends a load that a Reset overtook; another is due.
var errSuperseded = errors.New("cache: reset while loading")

// errScanTooOld means that the keyspace has forgotten changes after the scan's revision. The next load resumes the scan.
var errScanTooOld = errors.New("cache: too many changes arrived while loading")

// load reads the keys from a store, one span after the other.
func (c *Cache) load(ctx context.Context) error {
	c.loading.Lock()
	// A load that broke off left a part: begin at its end.
	now, begin := c.position.Load(), c.keys.Cursor()
	c.loading.Unlock()
	if now.loaded != 0 {
		return nil // the last load was for two Resets
	}
	for i, s := range c.spans {
		if bytes.Compare(begin, s.key) > 0 {
			s.key = begin // beyond its end that leaves nothing
		}
		switch err := c.loadSpan(ctx, now, s, i == len(c.spans)-1); {
		case errors.Is(err, errSuperseded):
			return nil
		case err != nil:
			return err
		}
	}
	return nil
}

func (c *Cache) loadSpan(ctx context.Context, now *position, s span, last bool) error {
	all, err := proto.Marshal(&etcdserverpb.RangeRequest{Key: s.key, RangeEnd: s.end, Serializable: true})
	if err != nil {
		return err
	}
	return c.Scan(ctx, &storepb.ScanRequest{Range: all, MinRevision: now.revision}, func(chunk *storepb.ScanChunk) error {
		var r etcdserverpb.RangeResponse
		if err := proto.Unmarshal(chunk.Kvs, &r); err != nil {
			return err
		}
		items := make([]keyspace.Item, len(r.Kvs))
		for i, kv := range r.Kvs {
			items[i] = keyspace.Item{Key: kv.Key, Value: kv.Value, Create: kv.CreateRevision, Mod: kv.ModRevision, Version: kv.Version, Lease: kv.Lease}
		}
		return c.fill(now.life, items, chunk.Revision, last && chunk.Last)
	})
}

// fill takes a chunk, unless the load is not the current one any more.
func (c *Cache) fill(life uint64, items []keyspace.Item, revision int64, last bool) error {
	c.loading.Lock()
	defer c.loading.Unlock()
	if life != c.position.Load().life {
		return errSuperseded
	}
	if len(items) > 0 && !c.keys.Fill(items, revision) || last && !c.keys.Filled(revision) {
		return errScanTooOld
	}
	for i := range items {
		c.need.Add(cost(items[i].Key, kv.Size(&items[i])))
	}
	// What was filled holds from its revision on, which batches have yet to reach.
	c.moveLocked(func(p *position) {
		if last {
			p.loaded = max(revision, p.partial)
		} else {
			p.partial = max(revision, p.partial)
		}
	})
	return nil
}
