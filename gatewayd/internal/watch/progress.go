package watch

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// onProgressRequest answers a manual progress request if all watchers of the
// stream are synced, with current, once that has reached what this gateway has
// answered before: a client that just read revision R waits for the progress of
// R. Where etcd says nothing, nothing is said.
func (h *Hub) onProgressRequest(s *stream) {
	if from := h.deps.Floor(); from > h.current {
		s.progressFrom = from
		h.waiting[s] = struct{}{}
		return
	}
	h.progress(s)
}

// answerWaiting answers the requests that waited for current to move.
func (h *Hub) answerWaiting() {
	for s := range h.waiting {
		if s.progressFrom <= h.current {
			delete(h.waiting, s)
			h.progress(s)
		}
	}
}

// progress sends a progress response for the whole stream, if it has active watchers and all of them are up to date.
func (h *Hub) progress(s *stream) {
	active := false
	for _, w := range s.watchers {
		if w.state == compacted {
			continue
		}
		if active = true; !h.mayProgress(w) {
			return
		}
	}
	if active {
		h.answer(s, &pb.WatchResponse{Header: h.deps.Header(h.current), WatchId: invalidWatchID})
		for w := range s.active() {
			w.progress = h.current
		}
	}
}

// mayProgress tells whether current may be promised to the watcher: it has been
// given every event up to there, and does not start later.
func (h *Hub) mayProgress(w *watcher) bool {
	return w.state == synced && h.current >= w.progressFrom
}

// notify begins the stream's periodic progress.
func (h *Hub) notify(s *stream) {
	if _, on := h.notified[s]; on {
		return
	}
	h.notified[s] = struct{}{}
	s.progressAt = h.deps.Clock.Now() + h.progressPause()
}

// progressPause is the interval and up to a tenth more, so that streams which
// began together do not stay together.
func (h *Hub) progressPause() time.Duration {
	return h.cfg.ProgressInterval + time.Duration(h.rand.Int64N(int64(h.cfg.ProgressInterval/10)))
}

// onTick advances the burst, decides on the watchers in doubt, and sends the periodic progress that is due.
func (h *Hub) onTick(now dueTime) {
	h.burst.tick()
	h.feedStarved()
	h.resolveDoubts(now)
	for s := range h.notified {
		if now < s.progressAt {
			continue
		}
		s.progressAt = now + h.progressPause()
		if !h.notifyWatchers(s) {
			delete(h.notified, s)
		}
	}
}

// notifyWatchers sends progress to the stream's quiet watchers that have asked for it, while the outbox has room. It reports
// whether any watcher has asked.
func (h *Hub) notifyWatchers(s *stream) (asked bool) {
	for _, w := range s.watchers {
		if !w.notify {
			continue
		}
		asked = true
		if w.quiet && h.mayProgress(w) && s.out.hasRoom() {
			m := controlMessage(&pb.WatchResponse{Header: h.deps.Header(h.current), WatchId: w.id})
			h.put(s, response{message: m, bytes: m.bytes})
			w.progress = h.current
		}
		w.quiet = true
	}
	return asked
}
