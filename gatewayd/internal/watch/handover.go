package watch

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/errs"
)

// When a stream ends, clientv3 opens another one and resumes each watcher after its last response. For a quiet watcher
// that revision may be compacted, so a hand-over sends progress responses first.

const (
	// movesPerSecond limits the watchers that leave old connections. A stream counts as at least streamWeightMin.
	movesPerSecond  = 2000
	streamWeightMin = 10
	// moveRetry is the pause before the next attempt to move a stream.
	moveRetry = time.Second
)

// move ends a stream on an old connection as soon as that is safe, unless ctx ends first.
func (h *Hub) move(ctx context.Context, s *stream) {
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, moveRetry) {
		weight, moved := 0, false
		err := h.update(ctx, func() {
			if h.mayMove(s) {
				weight = max(len(s.watchers), streamWeightMin)
			}
		})
		if err == nil && weight == 0 {
			continue
		}
		for ; err == nil && weight > 0; weight -= movesPerSecond {
			err = h.moves.WaitN(ctx, min(weight, movesPerSecond))
		}
		if err == nil {
			err = h.update(ctx, func() {
				if moved = h.mayMove(s); moved {
					h.handOverStream(s, errs.ErrConnectionAged)
				}
			})
		}
		if err != nil || moved {
			return
		}
	}
}

// mayMove reports whether a stream can move without harm.
func (h *Hub) mayMove(s *stream) bool {
	// clientv3 creates its watchers one after another, so it may still be resuming.
	if s.connection == nil || s.closed || h.deps.Clock.Now()-s.createdAt < moveRetry {
		return false
	}
	early := rpc.ResumesAtProgress(s.rpc.Context())
	for _, w := range s.watchers {
		switch {
		case w.state == compacted:
		case w.state != synced: // its next events may be compacted everywhere but in the ring
			return false
		case w.told > h.current, early && w.progressFrom == h.current && w.lastEvent == 0: // it could get an event from before its start
			return false
		}
	}
	return h.deps.HasLeader == nil || h.deps.HasLeader()
}

// handOverStream ends a stream with err, after its waiting responses and a progress response for each quiet watcher. A watcher
// gets none for the revision of its last event, because old versions of clientv3 would receive that event again.
func (h *Hub) handOverStream(s *stream, err error) {
	for _, w := range s.watchers {
		through := w.next - 1
		if w.state == synced {
			through = h.current
		}
		if w.state != compacted && through > w.lastEvent && through >= max(w.progressFrom, w.told) {
			h.answer(s, &pb.WatchResponse{Header: h.deps.Header(through), WatchId: w.id})
		}
	}
	s.out.finish(err)
}
