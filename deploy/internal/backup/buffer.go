package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// A buffer is full at either limit, and the batch that fills it may exceed the limits. The writer holds one buffer and
// one file that is being uploaded.
const (
	bufferBytesMax     = 8 << 20
	bufferRevisionsMax = 50_000
)

// pending holds the changes that the next file will contain.
type pending struct {
	file     changeFile
	contents []byte
	position follow.Position
	// Every revision that the source had at the time complete is in this file or an earlier one. Every later
	// revision gets a time after seen.
	seen, complete time.Time
}

func (p *pending) full() bool {
	return len(p.contents) >= bufferBytesMax || p.file.last-p.file.first+1 >= bufferRevisionsMax
}

// buffer passes changes from the stream to the uploader.
type buffer struct {
	// ready signals that the buffer is full, or that it holds only the time of an empty batch.
	ready chan struct{}
	taken chan struct{}

	mu      sync.Mutex
	pending pending
	// These lease changes are stored with the next revision. A revocation cancels a grant that is still here, so their
	// number is bounded by the source's leases even if no revision follows.
	retained []leaseChange
	granted  map[int64]int64 // TTLs by ID
	revoked  map[int64]bool
	// ttls has the leases that the stream has reported and that have not ended.
	ttls map[int64]int64
	// resumed is the time of the chain's head when the buffer was created.
	resumed time.Time
	// The source was at goalRevision at goalTime. Under load no batch may reach the source's current revision, so the
	// lag is measured against this earlier one.
	goalRevision int64
	goalTime     time.Time
}

func newBuffer(position follow.Position, seen time.Time) *buffer {
	return &buffer{
		ready: make(chan struct{}, 1), taken: make(chan struct{}, 1), pending: pending{position: position, seen: seen.Round(0)},
		granted: map[int64]int64{}, revoked: map[int64]bool{}, ttls: map[int64]int64{}, resumed: seen,
	}
}

// add appends a batch, and then waits while the buffer is full.
func (b *buffer) add(ctx context.Context, batch follow.Batch) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.appendLocked(batch); err != nil {
		return err
	}
	if len(b.pending.contents) == 0 {
		clock.Wake(b.ready)
	}
	for b.pending.full() && ctx.Err() == nil {
		clock.Wake(b.ready)
		b.mu.Unlock()
		select {
		case <-b.taken:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	return ctx.Err()
}

func (b *buffer) appendLocked(batch follow.Batch) error {
	p := &b.pending
	for i, r := range batch.Revisions {
		if want := p.position.Revision + 1 + int64(i); r.Number != want {
			return fmt.Errorf("the source sent revision %d in place of revision %d", r.Number, want)
		}
	}
	if want := p.position.Revision + int64(len(batch.Revisions)); batch.Position.Revision != want {
		return fmt.Errorf("the source reported revision %d after revision %d", batch.Position.Revision, want)
	}
	for _, lease := range batch.Granted {
		b.granted[lease.ID], b.ttls[lease.ID] = lease.TTL, lease.TTL
	}
	if len(batch.Revisions) == 0 {
		b.revokeLocked(batch.Revoked)
	}
	for i, r := range batch.Revisions {
		if i == len(batch.Revisions)-1 {
			b.revokeLocked(batch.Revoked) // the batch's earlier revisions may still have these leases
		}
		// Times never decrease within a chain, even if the clock is set back. Round removes the monotonic reading.
		p.seen = later(p.seen.Add(1), r.Time.Round(0))
		if len(p.contents) == 0 {
			p.file.first, p.file.firstTime = r.Number, p.seen
		}
		p.file.last, p.file.lastTime = r.Number, p.seen
		p.contents = appendRecord(p.contents, record{
			time: p.seen, earliest: later(p.complete, b.resumed), leases: b.takeLeasesLocked(r.Events), events: r.Events,
		})
	}
	p.position = batch.Position
	if p.position.Revision >= b.goalRevision {
		p.complete, b.goalRevision, b.goalTime = later(p.complete, b.goalTime), batch.SourceRevision, batch.SourceTime
	}
	if p.position.Revision >= batch.SourceRevision {
		p.complete = later(p.complete, batch.SourceTime)
	}
	p.seen = later(p.seen, p.complete.Round(0))
	return nil
}

func (b *buffer) revokeLocked(ids []int64) {
	for _, id := range ids {
		delete(b.ttls, id)
		if _, unstored := b.granted[id]; unstored {
			delete(b.granted, id)
		} else {
			b.revoked[id] = true
		}
	}
}

// takeLeasesLocked puts the grants last, because a revoked ID may have been granted again. It repeats the grant of every
// lease that the events name: the first grant may be stored with a revision before a base that lacks the lease.
func (b *buffer) takeLeasesLocked(events []*mvccpb.Event) []leaseChange {
	for _, e := range events {
		if ttl, ok := b.ttls[e.Kv.Lease]; ok {
			b.granted[e.Kv.Lease] = ttl
		}
	}
	changes := b.retained
	b.retained = nil
	if len(b.revoked) > 0 {
		changes = append(changes, leaseChange{kind: leaseRevoke, ids: slices.Collect(maps.Keys(b.revoked))})
		b.revoked = map[int64]bool{}
	}
	if len(b.granted) > 0 {
		for id, ttl := range b.granted {
			changes = append(changes, leaseChange{kind: leaseGrant, ttl: ttl, ids: []int64{id}})
		}
		b.granted = map[int64]int64{}
	}
	return changes
}

// retainLeases records the leases that exist when a stream starts.
func (b *buffer) retainLeases(ids []int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.retained = []leaseChange{{kind: leaseRetain, ids: ids}}
	clear(b.ttls) // the new stream reports the leases again
}

// take empties the buffer. Unless flush is set, it leaves a partly filled buffer unchanged and returns false.
func (b *buffer) take(flush bool) (pending, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.pending
	if !flush && len(p.contents) > 0 && !p.full() {
		return pending{}, false
	}
	b.pending.file, b.pending.contents = changeFile{}, nil
	clock.Wake(b.taken)
	return p, true
}

func (b *buffer) position() follow.Position {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pending.position
}
