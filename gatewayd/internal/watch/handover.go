package watch

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/shed"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
)

const (
	// settledAfter is the time since the last create request after which a stream may be ended. clientv3 creates its
	// watchers one after another, so it may still be resuming before that.
	settledAfter = time.Second
	// lastNotesMax limits the time that a stopping gateway takes to leave its notes.
	lastNotesMax = 400 * time.Millisecond
)

// Shed ends streams of clientv3 on old connections, within a quota, and returns their number. It pauses the streams until
// the stores have their notes. If that fails, the streams continue.
func (h *Hub) Shed(ctx context.Context, q *shed.Quota) (moved int) {
	chosen := map[*stream]*storepb.WatchNote{}
	var notes []*storepb.WatchNote
	_ = h.update(ctx, func() { // after an error, no stream is chosen
		h.examineStreams(func(s *stream) {
			if !h.mayMove(s) {
				return
			}
			if q.Take(s.rpc.Context(), s.load()) {
				s.pause()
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
			if err == nil && !s.closed && sameWatchers(note, h.noteOf(s)) && h.deps.Clock.Now()-s.createdAt >= settledAfter {
				s.out.finish(errs.ErrConnectionAged)
				moved++
			} else {
				h.onDrained(s)
			}
		}
	})
	return moved
}

// pause stops the events of a stream until onDrained. Its watchers do not fall behind through a fault of their client.
func (s *stream) pause() {
	s.full = true
	for w := range s.active() {
		w.retained = true
	}
}

// Release ends streams of clientv3, because the gateway is cut off from the cluster and its watchers get no events. The
// whole cluster may be down instead, so a stream stays if the next gateway would cancel one of its watchers. A stream
// that requires a leader ends with etcd's error.
func (h *Hub) Release(ctx context.Context) {
	q := shed.Unlimited()
	_ = h.update(ctx, func() { // a hub that has stopped has ended the streams
		h.examineStreams(func(s *stream) {
			call := s.rpc.Context()
			if rpc.RequiresLeader(call) || h.resumesCompacted(s) || !h.mayReopen(s) {
				return
			}
			if q.Take(call, s.load()) {
				s.out.finish(rpc.ErrCutOff)
			}
		})
	})
}

// examineStreams calls f for a limited and arbitrary number of the settled streams of clientv3.
func (h *Hub) examineStreams(f func(*stream)) {
	examined := 0
	for s := range h.streams {
		if examined == shed.ExaminedMax {
			return
		}
		if s.resumes && len(s.watchers) > 0 && h.deps.Clock.Now()-s.createdAt >= settledAfter && !s.out.finished() {
			examined++
			f(s)
		}
	}
}

// mayMove reports whether the client of a stream would resume on another connection, and notice nothing.
func (h *Hub) mayMove(s *stream) bool {
	if s.full || s.load() == 0 || listener.Draining(s.rpc.Context()).Err() == nil {
		return false
	}
	for w := range s.active() {
		if w.state != synced { // its next events may be compacted everywhere but in the ring
			return false
		}
		for _, revision := range w.resumePoints(max(w.progress, h.lastProgress(w))) {
			if w.repeatsFrom(revision) {
				return false
			}
		}
	}
	return h.mayReopen(s)
}

// mayReopen reports whether the client could open another stream and create its watchers there.
func (h *Hub) mayReopen(s *stream) bool {
	return h.deps.MayReopen == nil || h.deps.MayReopen(s.rpc.Context(), func(yield func(key, end []byte) bool) {
		for w := range s.active() {
			if !yield(w.want.span.wire()) {
				return
			}
		}
	})
}

// resumesCompacted reports whether a watcher of the stream may resume at a compacted revision.
func (h *Hub) resumesCompacted(s *stream) bool {
	for w := range s.active() {
		if w.resumePoints(w.progress)[0] < h.compact {
			return true
		}
	}
	return false
}

// lastProgress returns the revision of the progress response that a watcher gets before its stream ends, or 0. A watcher
// gets none for the revision of its last event, because old versions of clientv3 would receive that event again.
func (h *Hub) lastProgress(w *watcher) int64 {
	through := h.through(w)
	if (w.notify || h.cfg.ProgressOnHandover) && through > w.lastEvent && through >= max(w.progressFrom, w.told) {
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
		if note := h.noteOf(s); len(note.Through) > 0 {
			notes = append(notes, note)
		}
	}
	h.wake()
	h.mu.Unlock()
	if len(notes) > 0 && h.deps.Notes != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastNotesMax)
		defer cancel()
		err := h.deps.Notes.LeaveNotes(ctx, notes)
		if err != nil {
			h.deps.Log.Debug("leaving notes about watchers at a store failed; quiet watchers may be canceled as compacted", "err", err)
		}
	}
	for _, s := range handed {
		s.out.finish(rpctypes.ErrGRPCStopped)
	}
}
