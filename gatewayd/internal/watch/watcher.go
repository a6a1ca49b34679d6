package watch

import (
	"slices"

	"google.golang.org/grpc/mem"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

type state int

const (
	synced    state = iota // fed by dispatch
	unsynced               // waits for a reader
	reading                // belongs to a cohort
	victim                 // waits for its stream's outbox to drain
	early                  // starts at or before the revision of its created response, and waits for the change feed to reach it
	doubted                // has an event that its client may not read; see access.go
	compacted              // canceled by a compaction; keeps its ID until the client cancels it too
	gone
	stateCount
)

// watcher is one watch of one stream. It belongs to the hub.
type watcher struct {
	stream  *stream
	id      int64
	idField mem.Buffer
	want    want

	state state
	// next is invariant 1's, but for a synced watcher, which is only sure to
	// have been given everything from next to current.
	next int64
	// progressFrom is the least revision that a progress response may speak of:
	// the start that was asked for, or what the created response said.
	progressFrom int64
	// told is the revision of the created response's header.
	told int64
	// lastEvent is the revision of the last event that the watcher was given.
	lastEvent int64
	// progress is the revision of the last progress response that the watcher was given.
	progress int64
	// originMatches is true if the revision progressFrom may have an event from before the watcher's start; see resume.go.
	originMatches bool
	// stride is the number of revisions whose events fill half an outbox; 0 if unknown.
	stride int64
	// streak rises with each read of the history, and falls when the client does not keep up.
	streak int

	// retained is true while the watcher is behind because of a gap in the change feed, a hand-over or the check of its
	// permission. Its client is not at fault, so a compaction cancels it only if the store has already purged its events.
	retained bool

	// permittedIn is the last period of access in which the client was found to have the permission.
	permittedIn uint64
	// denied is true once the watcher must end for lack of its permission.
	denied bool

	// fresh is true until the watcher is synced or a victim for the first time. A watcher that was handed over is not fresh.
	fresh bool
	// heldUntil is the tick before which a new watcher starts no read of the history beside a running reader. More readers
	// would slow the client's further requests, and so hide a burst.
	heldUntil uint64

	notify bool // wants periodic progress
	quiet  bool // had no event since the last tick of progress

	bucket *bucket[*watcher] // of the index, while synced
	slot   int               // in bucket
	cohort *cohort           // while reading

	matched []mem.Buffer // scratch of dispatch: this revision's events
}

// watcherOverhead is about what a watcher and its place in the index take.
const watcherOverhead = 512

func (w *watcher) bytes() int {
	if w.want.span.Single() { // both bounds share their memory
		return watcherOverhead + len(w.want.span.Lo)
	}
	return watcherOverhead + len(w.want.span.Lo) + len(w.want.span.Hi)
}

// want is what a watcher wants to see; watchers that want the same share the
// work of finding it.
type want struct {
	span     kv.Span
	noPut    bool
	noDelete bool
	prev     bool
	fragment bool
	// compacted is the start revision if that was the compact revision when the watch was created,
	// and otherwise 0. The versions that its events replaced are compacted.
	compacted int64
}

// prevAt reports whether the events of a revision are sent with prev_kv.
func (w *want) prevAt(revision int64) bool { return w.prev && revision > w.compacted }

func (w *want) takes(ev *buspb.Event) bool {
	if ev.Delete {
		return !w.noDelete
	}
	return !w.noPut
}

const (
	reasonEmptyRange  = "mvcc: watcher range is empty"
	reasonDuplicateID = "mvcc: duplicate watch ID provided on the WatchStream"
	invalidWatchID    = -1
)

// onCreate responds to a create request, and starts the watcher. A watcher without a start revision begins at the arrival
// of its request, because clients such as jetcd write without waiting for the response. A compaction since then moves the start.
func (h *Hub) onCreate(s *stream, r *pb.WatchCreateRequest, denied error, resume resumption, arrival int64) {
	h.followRules()
	if denied != nil && resume.alone && s.load() == 0 { // clientv3 reports a status better than a refusal
		s.out.finish(denied)
		return
	}
	if resume.noted { // a refusal could deadlock clientv3, so the watcher is judged at its next event
		denied = nil
	}
	revision := max(h.current, h.deps.Floor())
	if r.StartRevision == 0 {
		revision = max(arrival, h.compact)
	}
	w, reason := h.create(s, r, denied, revision)
	if reason != "" {
		h.answer(s, &pb.WatchResponse{Header: h.deps.Header(revision), WatchId: invalidWatchID, Created: true, Canceled: true, CancelReason: reason})
		return
	}
	h.answer(s, &pb.WatchResponse{Header: h.deps.Header(revision), WatchId: w.id, Created: true})
	s.watchers[w.id], s.createdAt = w, h.deps.Clock.Now()
	if w.notify {
		h.notify(s)
	}
	if s.resumes && r.StartRevision == 0 {
		h.addOrigin(w)
	}
	if resume.noted {
		w.next, w.retained, w.want.compacted = resume.next, true, 0
		w.fresh = false
	}
	switch {
	case w.next < h.compact && resume.next == 0:
		h.cancelCompacted(w)
	case w.next > max(w.told, h.current):
		h.becomeSynced(w)
	case w.told > h.current:
		h.enter(w, early)
		w.retained = w.retained || w.next >= h.ring.first(h.current) // only a gap could take its events from the ring
	default:
		h.catchUp(w)
	}
}

// catchUp starts the catch-up of a new watcher.
func (h *Hub) catchUp(w *watcher) {
	h.enter(w, unsynced)
	h.maybeCatchUpInline(w)
	if w.state == unsynced && w.fresh {
		h.countArrival(w)
	}
}

// startEarly starts the early watchers whose backlog is complete. As in etcd, the first response of such a watcher then
// has all events up to the revision of its created response.
func (h *Hub) startEarly() {
	for w := range h.early {
		if w.told <= h.current {
			h.catchUp(w)
		}
	}
}

// wantOf returns the events that a request asks for.
func wantOf(r *pb.WatchCreateRequest) want {
	return want{
		span: kv.SpanOf(r.Key, r.RangeEnd), prev: r.PrevKv, fragment: r.Fragment,
		noPut: slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT), noDelete: slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE),
	}
}

// create returns a new watcher, or the reason for a refusal. The checks have etcd's order.
func (h *Hub) create(s *stream, r *pb.WatchCreateRequest, denied error, revision int64) (*watcher, string) {
	if r.StartRevision < 0 {
		return nil, rpctypes.ErrCompacted.Error()
	}
	if denied != nil {
		return nil, denied.Error()
	}
	w := &watcher{stream: s, state: gone, next: r.StartRevision, progressFrom: r.StartRevision, told: revision, notify: r.ProgressNotify, quiet: true, fresh: true}
	w.want = wantOf(r)
	if w.want.span.Empty() {
		return nil, reasonEmptyRange
	}
	if _, used := s.watchers[r.WatchId]; used && r.WatchId != 0 {
		return nil, reasonDuplicateID
	}
	s.call.Keep(w.bytes())
	w.id = s.chooseID(r.WatchId)
	w.idField = idField(w.id)
	if w.next == 0 {
		w.next, w.progressFrom = revision+1, revision
		w.retained = true
	}
	if w.next == h.compact {
		w.want.compacted = h.compact
	}
	return w, ""
}

// chooseID is the client's id, or the next automatic one that is free.
func (s *stream) chooseID(asked int64) int64 {
	if asked != 0 {
		return asked
	}
	for s.watchers[s.nextID] != nil {
		s.nextID++
	}
	s.nextID++
	return s.nextID - 1
}

// onCancel answers a cancel; one of an unknown id is not answered.
func (h *Hub) onCancel(s *stream, id int64) {
	w, ok := s.watchers[id]
	if !ok {
		return
	}
	h.forget(w)
	h.answer(s, &pb.WatchResponse{Header: h.deps.Header(max(h.current, h.deps.Floor())), WatchId: id, Canceled: true})
}

// cancelCompacted cancels a watcher whose next events are compacted. As in etcd, its ID stays in use, and a cancel
// request for it gets a response.
func (h *Hub) cancelCompacted(w *watcher) {
	h.enter(w, compacted)
	h.answer(w.stream, &pb.WatchResponse{Header: h.deps.Header(0), WatchId: w.id, Canceled: true, CompactRevision: h.compact})
}

func (h *Hub) answer(s *stream, r *pb.WatchResponse) {
	m := controlMessage(r)
	h.put(s, response{message: m, bytes: m.bytes})
}

// enter moves a watcher to a state, out of the one that it is in.
func (h *Hub) enter(w *watcher, to state) {
	switch w.state {
	case synced:
		h.unindex(w)
	case unsynced:
		delete(h.unsynced, w)
		if w.fresh {
			h.burst.waiting--
		}
	case reading:
		w.cohort.leave()
		w.cohort = nil
	case early:
		delete(h.early, w)
	}
	if w.state != gone {
		h.states[w.state]--
	}
	w.state = to
	if to != gone {
		h.states[to]++
	}
	switch to {
	case unsynced:
		h.unsynced[w] = struct{}{}
		if w.fresh {
			h.burst.waiting++
		}
	case early:
		h.early[w] = struct{}{}
	case synced, victim, doubted:
		w.fresh = false
	}
}

// becomeSynced hands a watcher that has everything up to current to dispatch.
func (h *Hub) becomeSynced(w *watcher) {
	h.enter(w, synced)
	w.retained = false
	w.bucket = h.index.bucket(w.want.span)
	w.slot = len(w.bucket.items)
	w.bucket.items = append(w.bucket.items, w)
}

func (h *Hub) unindex(w *watcher) {
	b := w.bucket
	last := len(b.items) - 1
	b.items[w.slot] = b.items[last]
	b.items[w.slot].slot = w.slot
	b.items[last] = nil
	b.items = b.items[:last]
	if last == 0 {
		h.index.drop(b)
	}
	w.bucket = nil
}

// becomeVictim suspends a watcher until its outbox has room for the events of revision next, and halves its reads. The
// watcher is retained if the gateway has paused the stream or the budget has refused the events.
func (h *Hub) becomeVictim(w *watcher, next int64) {
	h.enter(w, victim)
	w.next, w.streak = next, max(0, w.streak-readsPerDoubling)
	_, starved := h.starved[w.stream]
	w.retained = w.retained || w.stream.paused || starved
	w.stream.full = true
}

// onDrained lets the stream's victims catch up.
func (h *Hub) onDrained(s *stream) {
	s.full = false
	delete(h.starved, s)
	for _, w := range s.watchers {
		if w.state == victim {
			h.enter(w, unsynced)
		}
	}
}

func (h *Hub) forget(w *watcher) {
	h.enter(w, gone)
	h.dropOrigin(w)
	delete(w.stream.watchers, w.id)
	w.stream.call.Keep(-w.bytes())
}
