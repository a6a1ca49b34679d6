package leasefeed

import (
	"context"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
)

// previewChangesMax limits the pending changes of one look-ahead. Beyond it the lessor waits for the store.
// The cluster simulation lowers it.
var previewChangesMax = 1 << 18

// Preview reads the committed entries after a view. It calls report with each position that it reaches and with the
// pending changes since the previous call, until report returns false or ctx ends.
type Preview func(ctx context.Context, from *mvcc.View, report func(logid.ID, []*storepb.PendingChange) bool) error

// lookahead is a running Preview. The feed's lock guards its fields.
type lookahead struct {
	stop    context.CancelFunc
	from    logid.Index
	through logid.ID
	pending []*storepb.PendingChange // not sent yet
	count   int                      // all pending changes so far
}

// lookAhead starts a look-ahead for a subscriber, unless one is running. After a failure, the subscriber must wait
// until the store has applied another entry.
func (f *Feed) lookAhead(ctx context.Context, s *subscriber) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, subscribed := f.mu.subscribers[s]; !subscribed || s.ahead != nil {
		return
	}
	ctx, stop := context.WithCancel(ctx)
	from := f.mu.view
	a := &lookahead{stop: stop, from: from.Log.Index}
	s.ahead = a
	s.previews.Go(func() {
		err := f.Preview(ctx, &from, func(through logid.ID, pending []*storepb.PendingChange) bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			a.through, a.pending, a.count = through, append(a.pending, pending...), a.count+len(pending)
			clock.Wake(s.changed)
			return a.count < previewChangesMax
		})
		if err != nil && ctx.Err() == nil {
			f.Log.Debug("reading ahead in the log failed; keep-alives wait until the entries are applied", "err", err)
		}
	})
}

// maybeEndLookahead ends the look-ahead when the store has advanced and has caught up with it. The subscriber gets
// the new position at once, because it asks for only one look-ahead at each position.
func (s *subscriber) maybeEndLookahead(applied logid.Index) {
	if a := s.ahead; a != nil && applied > a.from && applied >= a.through.Index {
		a.stop()
		s.ahead = nil
		clock.Wake(s.changed)
	}
}
