// Package leasefeed streams leases to the lessors (leased). A stream first sends every lease record
// as of one log position, and then each later change in order.
//
// A lessor learns about leases only from this stream, so the stream never omits a change. If more than
// pendingMax changes wait for a subscriber, its stream ends with errs.ErrFollowBehind, and the lessor
// must subscribe again.
//
// A subscriber is registered between two batches of entries, at a known stamp. The records are read
// from the row store at that stamp, while later changes are queued.
//
// The apply loop calls Add, which never waits for a subscriber. Each stream runs on its gRPC handler's
// goroutine.
package leasefeed

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Limits of a Feed.
const (
	// pendingMax bounds the changes that wait for one subscriber.
	pendingMax = 1 << 20
	// messageChangesMax bounds the changes in one message.
	messageChangesMax = 4096
	// positionEvery spaces the messages that tell of nothing but the position, or each put
	// would wake every lessor. A keep-alive beside writes waits that long at most.
	positionEvery = 10 * time.Millisecond
)

// Feed is where lessors hear of leases.
type Feed struct {
	state *mvcc.State

	mu struct {
		sync.Mutex
		view        mvcc.View
		subscribers map[*subscriber]struct{}
	}
}

type subscriber struct {
	// One token each: leases or the claim have changed; only the position has.
	changed, moved chan struct{}
	// pending and behind are guarded by the feed.
	pending []*storepb.LeaseChange
	behind  bool
}

// NewFeed returns a Feed without subscribers.
func NewFeed(state *mvcc.State) *Feed {
	f := &Feed{state: state}
	f.mu.view = *state.View()
	f.mu.subscribers = make(map[*subscriber]struct{})
	return f
}

// Add tells of what was applied. Called by the apply loop.
func (f *Feed) Add(e *apply.Effects, v *mvcc.View) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.view = *v
	for s := range f.mu.subscribers {
		s.pending = append(s.pending, e.Leases...)
		if len(s.pending) > pendingMax {
			s.pending, s.behind = nil, true
		}
		wake := s.moved
		if len(e.Leases) > 0 || e.Claimed {
			wake = s.changed
		}
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}

// Serve runs one Leases call until its context ends.
func (f *Feed) Serve(g grpc.ServerStreamingServer[storepb.LeaseChanges]) error {
	s, view := f.subscribe()
	defer f.unsubscribe(s)
	if err := f.sendRecords(g, view); err != nil {
		return err
	}
	for {
		if err := s.wait(g.Context()); err != nil {
			return err
		}
		changes, next, behind := f.take(s)
		if behind {
			return errs.ErrFollowBehind
		}
		for len(changes) > messageChangesMax {
			m := message(view) // only the last message has reached the next position
			m.Changes, changes = changes[:messageChangesMax], changes[messageChangesMax:]
			if err := g.Send(m); err != nil {
				return err
			}
		}
		view = next
		m := message(view)
		m.Changes = changes
		if err := g.Send(m); err != nil {
			return err
		}
	}
}

// wait returns when there is something to tell, after a message was sent.
func (s *subscriber) wait(ctx context.Context) error {
	sent := time.Now()
	for moved, due := s.moved, (<-chan time.Time)(nil); ; {
		select {
		case <-moved:
			moved, due = nil, time.After(positionEvery-time.Since(sent))
		case <-due:
			return nil
		case <-s.changed:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *Feed) subscribe() (*subscriber, mvcc.View) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := &subscriber{changed: make(chan struct{}, 1), moved: make(chan struct{}, 1)}
	f.mu.subscribers[s] = struct{}{}
	return s, f.mu.view
}

func (f *Feed) unsubscribe(s *subscriber) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.mu.subscribers, s)
}

func (f *Feed) take(s *subscriber) ([]*storepb.LeaseChange, mvcc.View, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	changes := s.pending
	s.pending = nil
	return changes, f.mu.view, s.behind
}

// sendRecords sends all leases as of the view. A revoke or an expiry after it is
// among the changes that follow.
func (f *Feed) sendRecords(g grpc.ServerStreamingServer[storepb.LeaseChanges], view mvcc.View) error {
	it := f.state.Rows.Iterate(engine.IterOptions{Lower: []byte{row.PrefixLease}, Upper: []byte{row.PrefixLease + 1}, At: view.Stamp})
	defer it.Close()
	var changes []*storepb.LeaseChange
	for it.Next() {
		r := it.Row()
		if len(r.Value) == 0 {
			continue
		}
		l, err := row.DecodeLease(r.Value)
		if err != nil {
			return err
		}
		changes = append(changes, &storepb.LeaseChange{
			Op: storepb.LeaseChange_GRANTED, Id: int64(row.Number(r.Key)), GrantIndex: l.GrantIndex, Ttl: l.TTL, Remaining: l.Remaining,
		})
		if len(changes) == messageChangesMax {
			if err := g.Send(&storepb.LeaseChanges{Changes: changes}); err != nil {
				return err
			}
			changes = nil
		}
	}
	if f.state.Intact(view.Revision) != nil {
		return errs.ErrNotReady // a purge may have removed records, so the lessor must subscribe again
	}
	if err := it.Err(); err != nil {
		return err
	}
	m := message(view)
	m.Complete, m.Changes = true, changes
	return g.Send(m)
}

func message(v mvcc.View) *storepb.LeaseChanges {
	return &storepb.LeaseChanges{At: v.Log.Proto(), Revision: v.Revision, Claim: v.Claim, ClaimMember: v.ClaimMember}
}
