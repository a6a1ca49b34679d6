package cache

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/kv"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// patience is how long a read waits for the cache to reach its floor. A batch takes a
// millisecond to come; who is behind for longer is of no use.
const patience = 10 * time.Millisecond

// answerBytesMax bounds an answer; a store streams larger ones.
const answerBytesMax = 1 << 20

// Answer is a RangeResponse without its header.
type Answer struct {
	Revision int64
	Term     uint64
	Body     []byte
}

// Range answers a checked request. Nil without an error says: ask a store.
func (c *Cache) Range(ctx context.Context, r *etcdserverpb.RangeRequest, floor store.Floor) (*Answer, error) {
	answer, err := c.answer(ctx, r, floor)
	if answer == nil && err == nil {
		c.misses.Add(1)
	} else {
		c.hits.Add(1)
	}
	return answer, err
}

func (c *Cache) answer(ctx context.Context, r *etcdserverpb.RangeRequest, floor store.Floor) (*Answer, error) {
	if !c.spans.cover(r.Key, r.RangeEnd) {
		return nil, nil
	}
	p := c.reach(ctx, floor)
	if p == nil || r.Revision > 0 && (r.Revision < max(p.loaded, p.compact) || r.Revision > p.revision) {
		return nil, nil // which revisions are refused is for a store to say
	}
	at := &snapshot{cache: c, revision: max(r.Revision, 0)}
	ranged, err := kv.Range(at, r, answerBytesMax)
	if err != nil || ranged.Large || c.position.Load().life != p.life {
		return nil, nil //nolint:nilerr // a store knows
	}
	if known, err := c.MayRead(ctx, c.auth.Load(), r.Key, r.RangeEnd); !known || err != nil {
		return nil, err
	}
	return &Answer{Revision: max(at.revision, p.revision), Term: p.term, Body: ranged.AppendBody(nil)}, nil
}

// Await waits until the cache is loaded and has applied a position. It returns false if ctx ends first.
func (c *Cache) Await(ctx context.Context, at logid.ID) bool {
	for p := c.position.Load(); p.loaded == 0 || p.revision < p.loaded || !p.at.Covers(at); p = c.position.Load() {
		select {
		case <-p.next:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// reach returns the position of the cache once it satisfies floor. It returns nil if that takes longer than patience.
func (c *Cache) reach(ctx context.Context, floor store.Floor) *position {
	var late <-chan time.Time
	for {
		p := c.position.Load()
		if p.loaded == 0 {
			return nil
		}
		if floor.Index != 0 && floor.Epoch != p.at.Epoch {
			return nil
		}
		if p.revision >= p.loaded && p.revision >= floor.Revision && (floor.Index == 0 || p.at.Continues(floor.Position())) {
			return p
		}
		if late == nil {
			timer := time.NewTimer(patience)
			defer timer.Stop()
			late = timer.C
		}
		select {
		case <-p.next:
		case <-late:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}
