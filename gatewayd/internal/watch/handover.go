package watch

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/shed"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// clientv3 creates its watchers one after another. It has finished resuming if it has created none for settledAfter,
	// or if its stream is older than resumeMax.
	settledAfter = time.Second
	resumeMax    = time.Minute
	// lastNotesMax limits the time that a stopping gateway takes to leave its notes.
	lastNotesMax = 400 * time.Millisecond
	// endingNotesMax limits that time for streams that end because of their credentials or permissions.
	endingNotesMax = 3 * time.Second
)

// Shed ends streams of clientv3 on old connections, within a quota, and returns their number. It pauses the streams until
// the stores have their notes. If that fails, the streams continue.
func (h *Hub) Shed(ctx context.Context, q *shed.Quota) (moved int) {
	chosen := map[*stream]*storepb.WatchNote{}
	var notes []*storepb.WatchNote
	_ = h.update(ctx, func() { // after an error, no stream is chosen
		h.examineStreams(func(s *stream) {
			if !h.settled(s) || !h.mayMove(s) {
				return
			}
			if q.Take(s.rpc.Context(), s.load()) {
				s.full, s.paused = true, true
				h.sendLastProgress(s)
				chosen[s] = h.noteOf(s)
				notes = append(notes, chosen[s])
			}
		})
	})
	if len(notes) == 0 {
		return 0
	}
	err := h.deps.Notes.LeaveNotes(ctx, notes)
	_ = h.update(context.WithoutCancel(ctx), func() { // a hub that has stopped has ended the streams
		for s, note := range chosen {
			if err == nil && !s.closed && sameWatchers(note, h.noteOf(s)) && !h.mayRepeat(s) {
				s.out.finish(errs.ErrConnectionAged)
				moved++
			} else {
				s.paused = false
				h.onDrained(s)
			}
		}
	})
	return moved
}

// Release ends streams of clientv3, because the gateway has been cut off from the cluster for a time and its watchers get no
// events. The whole cluster may be down instead, so a stream stays if its client could notice the end:
//
//   - A watcher would be canceled or repeat an event.
//   - The client must log in, and no client has shown by its login that another gateway reaches a quorum.
//   - The stream requires a leader. It ends with etcd's error.
//   - The stream passes a proxy, which may hide the end, so that the watchers would stay silent after the outage.
func (h *Hub) Release(ctx context.Context, cutOff time.Duration) {
	q := shed.Unlimited()
	_ = h.update(ctx, func() { // a hub that has stopped has ended the streams
		now := h.deps.Clock.Now()
		h.examineStreams(func(s *stream) {
			call := s.rpc.Context()
			if now-s.openedAt < settledAfter || rpc.RequiresLeader(call) || s.logsIn && now-h.loginAt > cutOff ||
				h.resumesCompacted(s) || h.mayRepeat(s) || !h.mayReopen(s) || listener.Proxied(call) {
				return
			}
			if q.Take(call, s.load()) {
				h.sendLastProgress(s)
				s.out.finish(rpc.ErrCutOff)
			}
		})
	})
}

// examineStreams calls f for a limited and arbitrary number of the streams of clientv3.
func (h *Hub) examineStreams(f func(*stream)) {
	examined := 0
	for s := range h.streams {
		if examined == shed.ExaminedMax {
			return
		}
		if s.resumes && len(s.watchers) > 0 && !s.out.finished() {
			examined++
			f(s)
		}
	}
}

func (h *Hub) settled(s *stream) bool {
	now := h.deps.Clock.Now()
	return now-s.createdAt >= settledAfter || now-s.openedAt >= resumeMax
}

// mayMove reports whether the client of a stream would resume on another connection, and notice nothing.
func (h *Hub) mayMove(s *stream) bool {
	return s.load() > 0 && listener.Draining(s.rpc.Context()).Err() != nil && h.isUpToDate(s) && !h.mayRepeat(s) && h.mayReopen(s)
}

// isUpToDate reports whether all watchers of a stream that will continue are synced. The next events of any other watcher
// may be compacted everywhere but in the ring.
func (h *Hub) isUpToDate(s *stream) bool {
	for w := range s.active() {
		if w.state != synced && !w.denied {
			return false
		}
	}
	return !s.full
}

// mayRepeat reports whether a watcher of the stream may get an event again after a hand-over.
func (h *Hub) mayRepeat(s *stream) bool {
	for w := range s.active() {
		if slices.ContainsFunc(w.resumePoints(max(w.progress, h.lastProgress(w))), w.repeatsFrom) {
			return true
		}
	}
	return false
}

// mayReopen reports whether the client could open another stream.
func (h *Hub) mayReopen(s *stream) bool {
	return h.deps.MayReopen == nil || h.deps.MayReopen(s.rpc.Context())
}

// resumesCompacted reports whether a watcher of the stream may resume at a compacted revision.
func (h *Hub) resumesCompacted(s *stream) bool {
	for w := range s.active() {
		if w.resumePoints(max(w.progress, h.lastProgress(w)))[0] < h.compact {
			return true
		}
	}
	return false
}

// lastProgress returns the revision of the progress response that a watcher gets before its stream ends, or 0. A watcher
// gets none for the revision of its last event, because old versions of clientv3 would receive that event again. If the stream
// cannot stay, a watcher that has not asked for progress gets it where that prevents an event from before its start.
func (h *Hub) lastProgress(w *watcher) int64 {
	through := h.through(w)
	needed := w.stream.ending != nil && w.originMatches && w.lastEvent == 0
	if (needed || w.notify || h.cfg.ProgressOnHandover) && through > w.lastEvent && through >= max(w.progressFrom, w.told) {
		return through
	}
	return 0
}

func (h *Hub) sendLastProgress(s *stream) {
	for w := range s.active() {
		if revision := h.lastProgress(w); revision > w.progress {
			w.progress = revision
			h.answer(s, &pb.WatchResponse{Header: h.deps.Header(revision), WatchId: w.id})
		}
	}
}

// endStreams ends all streams of a hub that has stopped. If the gateway has not failed, the streams of clientv3 are handed
// over. After a failure, the cluster may have lost the hub's revisions. The caller must not hold the lock.
func (h *Hub) endStreams(ctx context.Context, failed bool) {
	var handed []*stream
	var notes []*storepb.WatchNote
	h.mu.Lock()
	for s := range h.streams {
		if !s.resumes || failed {
			s.out.end(rpctypes.ErrGRPCStopped)
			continue
		}
		h.sendLastProgress(s)
		handed = append(handed, s)
		notes = append(notes, h.noteOf(s))
	}
	h.wake()
	h.mu.Unlock()
	h.leaveNotes(context.WithoutCancel(ctx), notes, lastNotesMax)
	for _, s := range handed {
		s.out.finish(rpctypes.ErrGRPCStopped)
	}
}

// endAfterNotes ends streams with the status in their field ending, after an attempt to leave their notes.
func (h *Hub) endAfterNotes(streams []*stream) {
	var notes []*storepb.WatchNote
	endings := make(map[*outbox]error)
	for _, s := range streams {
		h.sendLastProgress(s)
		notes = append(notes, h.noteOf(s))
		endings[s.out] = s.ending
		for _, w := range s.watchers {
			h.forget(w)
		}
	}
	ctx := h.runCtx
	h.readers.Go(func() {
		h.leaveNotes(ctx, notes, endingNotesMax)
		for out, err := range endings {
			out.finish(err)
		}
	})
}

// leaveNotes passes the notes that are not empty to the stores. It is for streams that end even if that fails.
func (h *Hub) leaveNotes(ctx context.Context, notes []*storepb.WatchNote, limit time.Duration) {
	notes = slices.DeleteFunc(notes, func(note *storepb.WatchNote) bool { return len(note.Through) == 0 })
	if len(notes) == 0 || h.deps.Notes == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := h.deps.Notes.LeaveNotes(ctx, notes)
	if err != nil {
		h.deps.Log.Debug("leaving notes about watchers at a store failed; quiet watchers may be canceled as compacted", "err", err)
	}
}
