package watch

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// No event reaches a client that could not read it with a new request, and a client that may read loses no watcher and no
// event. A watcher is therefore judged when it has an event, and not when the rules change. If its client may not read that
// event, the watcher is doubted: it gets nothing, and keeps its position. Three things can follow:
//
//   - The permission returns, and the watcher catches up.
//   - The stream's credentials are outdated. The stream ends, so that the client logs in or connects again, and resumes.
//   - The watcher ends with the reason.
//
// clientv3 limits how a watcher can end. It reports the status of a stream and the refusal of a new watcher, but hides the
// reason for the cancellation of an established one. It can also deadlock if it resumes several watchers and all of them are
// refused. So a resumed watcher that has a note (note.go) is accepted, and judged at its next event. It is refused at once
// only if it is the note's only watcher, or if the note marks it as denied.

// regrantWithin is how long a doubted watcher waits for its permission. Tools that reconcile roles revoke a permission
// before they grant its new form, and others write in between.
const regrantWithin = 2 * time.Second

// errResume makes clientv3 create its watchers again.
var errResume = status.Error(codes.Unavailable, "quartet: some watchers of the stream have lost their permission; resume the others")

// access is what the hub knows about the permissions of its clients.
type access struct {
	rules       *auth.State
	withdrawals uint64
	// period rises with each change of the fields above. A watcher that passes is not judged again in the same period.
	period uint64
	// doubts has the streams that wait for a decision, with the beginning of the wait.
	doubts map[*stream]dueTime
}

// followRules begins a new period if a permission or a credential may have been withdrawn. It must precede each step that
// gives events to watchers.
func (h *Hub) followRules() {
	if h.deps.Rules == nil {
		return
	}
	a := &h.access
	rules := h.deps.Rules()
	withdrawals := h.deps.Withdrawals()
	if rules != a.rules || withdrawals != a.withdrawals {
		a.rules = rules
		a.withdrawals = withdrawals
		a.period++
	}
}

// judge returns an error unless the client of a watcher may read its events.
func (h *Hub) judge(w *watcher) error {
	if w.permittedIn == h.access.period || h.deps.Rules == nil {
		return nil
	}
	key, end := w.want.span.Wire()
	err := h.deps.Recheck(w.stream.rpc.Context(), key, end)
	if err == nil {
		w.permittedIn = h.access.period
	}
	return err
}

// doubt suspends a watcher before its events of revision next.
func (h *Hub) doubt(w *watcher, next int64) {
	h.enter(w, doubted)
	w.next = next
	w.retained = true
	h.noteDoubt(w.stream)
}

func (h *Hub) noteDoubt(s *stream) {
	if _, known := h.access.doubts[s]; !known {
		h.access.doubts[s] = h.deps.Clock.Now()
	}
}

// resolveDoubts decides on the streams that wait. Those that are handed over share one request to the stores. No watcher ends
// while batches wait for newer rules, which may permit it.
func (h *Hub) resolveDoubts(now dueTime) {
	if len(h.access.doubts) == 0 {
		return
	}
	h.followRules()
	var ending []*stream
	for s, since := range h.access.doubts {
		if s.ending == nil && !h.resolve(s, now-since >= regrantWithin && len(h.held) == 0) {
			continue
		}
		delete(h.access.doubts, s)
		if s.ending != nil {
			ending = append(ending, s)
		}
	}
	if len(ending) > 0 {
		h.endAfterNotes(ending)
	}
}

// resolve judges the doubted watchers of a stream again, and reports whether none of them waits any longer.
func (h *Hub) resolve(s *stream, overdue bool) bool {
	var reason error
	for w := range s.active() {
		if w.state != doubted {
			continue
		}
		switch err := h.judge(w); {
		case err == nil:
			h.enter(w, unsynced)
		case rpc.NeedsNewCredentials(err):
			s.ending = err
		default:
			reason = err
		}
	}
	switch {
	case reason == nil, s.ending != nil:
	case !overdue || (s.resumes && !h.settled(s)): // clientv3 may still resume a watcher that has its permission
		return false
	default:
		h.endDoubted(s, reason)
	}
	return true
}

// endDoubted ends the doubted watchers of a stream in the way that best shows the reason to its client.
func (h *Hub) endDoubted(s *stream, reason error) {
	var denied []*watcher
	for w := range s.active() {
		err := h.judge(w)
		if w.state == doubted || (s.resumes && err != nil && !rpc.NeedsNewCredentials(err)) {
			w.denied = true
			denied = append(denied, w)
		}
	}
	remaining := s.load() > int64(len(denied))
	if s.resumes && remaining && h.isUpToDate(s) && h.mayReopen(s) && !listener.Proxied(s.rpc.Context()) {
		s.ending = errResume // the note makes the next stream refuse the denied watchers, with the reason
		return
	}
	endsStream := s.resumes && !remaining
	for _, w := range denied {
		h.forget(w)
		if !endsStream {
			h.answer(s, &pb.WatchResponse{Header: h.deps.Header(h.current), WatchId: w.id, Canceled: true, CancelReason: reason.Error()})
		}
	}
	if endsStream {
		s.out.finish(reason)
	}
}
