package cache

import (
	"errors"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/keyspace"
	"github.com/quartet-kv/quartet/services/lib/kv"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// errUnproven means that a load must read its keys from a store, because the response of the miss cannot replace that read.
var errUnproven = errors.New("cache: the response may not apply to the position of the cache")

// found is the version of a key that a store has returned for a linearizable get.
type found struct {
	// encoded is the key-value. It points into the response, so it is valid only during MissedRead.
	encoded []byte
	// revision is the store's revision at the time of the read.
	revision int64
	// readIndex is a position that the store had applied.
	readIndex logid.ID
}

// MissedRead is like Missed for a range that a store has served in one result, at or after floor. If the result is the
// current version of a single key, the cache can copy that version instead of loading the key. It keeps no reference to result.
func (c *Cache) MissedRead(r *etcdserverpb.RangeRequest, floor store.Floor, result *storepb.ReadResult) {
	if c == nil {
		return
	}
	var cost Cost
	kvs, err := cost.Add(&storepb.ScanChunk{Kvs: result.Body})
	if err != nil {
		return
	}
	var version *found
	latest := floor.Index > 0 && r.Revision <= 0
	if latest && len(r.RangeEnd) == 0 && len(kvs) == 1 && !r.KeysOnly && cost.size() <= smallLoadBytes {
		version = &found{encoded: kvs[0], revision: result.Revision, readIndex: floor.Position()}
	}
	c.missed(r, cost, version)
}

// take completes the load of a single key with the version that its miss has returned, if there is one. It returns
// errUnproven unless that version is also the one at the cache's position.
//
// The version is current from its modification up to the store's revision, and then until an event changes the key. So the
// cache must have reached the modification, and must know that no event after the store's revision has changed the key.
//
// Revisions are comparable only within one history. The cache's position and the read index must therefore belong to the
// same leadership. That also refuses a response from before a Reset to another history, and one from a history that the change
// feed has not reached yet. A serializable read has no read index, so its response is never taken.
func (c *Cache) take(l *load, version *found) error {
	if version == nil {
		return errUnproven
	}
	it, err := kv.Parse(version.encoded)
	if err != nil {
		return errUnproven
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	sameHistory := c.mu.at.Continues(version.readIndex) || version.readIndex.Continues(c.mu.at)
	later, known := c.mu.recent.after(min(version.revision, c.mu.revision))
	if !sameHistory || it.Mod > c.mu.revision || !known || len(changesIn(later, l.Span, false)) > 0 {
		return errUnproven
	}
	items := []keyspace.Item{it}
	if !c.mu.segments.makeRoom((&segment{Span: l.Span, items: items}).cost(), l.since) {
		return errNoRoom
	}
	items[0], err = parseCopy(version.encoded)
	if err != nil {
		return errUnproven
	}
	c.mu.segments.replace(l.Span, items, c.now())
	c.mu.segments.makeRoom(0, never) // replace may have split a segment that a concurrent load has added
	return nil
}
