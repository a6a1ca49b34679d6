package watch

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

// This file predicts the start revision with which clientv3 creates a watcher again.
//
// A watcher without a start revision begins after its origin, the revision of its created response. Until its first
// response, clientv3 resumes it at the origin itself. If that revision has an event in the watcher's range, the client
// then gets an event from before its watch. So the hub looks at the origin of each such watcher.

const (
	// originEventsMax limits the events of an origin that the hub examines.
	originEventsMax = 4096
	// originReadMax limits the read of an origin that is not in the ring.
	originReadMax = 10 * time.Second
)

// resumePoints returns the revisions at which the client may resume, given the last progress response. The lowest is first.
func (w *watcher) resumePoints(progress int64) []int64 {
	switch {
	case progress == 0 || progress < w.lastEvent:
		return []int64{max(w.progressFrom, w.lastEvent+1)}
	case w.stream.resumesAtProgress:
		return []int64{progress, progress + 1}
	}
	return []int64{progress + 1}
}

// repeatsFrom reports whether a start at a revision may deliver an event that the client has had or has not asked for.
func (w *watcher) repeatsFrom(start int64) bool {
	return start <= w.lastEvent || start == w.progressFrom && w.originMatches
}

// origins are the origins that the hub has not examined yet.
type origins struct {
	pending map[int64]map[*watcher]struct{} // by revision
	reading bool
	read    origin // the last one from a store
}

// origin is the events of one revision, without their values if it comes from a store.
type origin struct {
	revision int64
	events   []*buspb.Event
	known    bool
}

func (o origin) matches(w *watcher) bool {
	return !o.known || slices.ContainsFunc(o.events, func(ev *buspb.Event) bool { return w.want.span.Contains(ev.Key) && w.want.takes(ev) })
}

// addOrigin assumes that the origin of a new watcher matches, until examineOrigins has looked at it.
func (h *Hub) addOrigin(w *watcher) {
	w.originMatches = true
	if h.origins.pending[w.progressFrom] == nil {
		h.origins.pending[w.progressFrom] = map[*watcher]struct{}{}
	}
	h.origins.pending[w.progressFrom][w] = struct{}{}
}

func (h *Hub) dropOrigin(w *watcher) {
	watchers := h.origins.pending[w.progressFrom]
	delete(watchers, w)
	if len(watchers) == 0 {
		delete(h.origins.pending, w.progressFrom)
	}
}

// examineOrigins examines the origins whose events the hub has, and reads one of the others from a store.
func (h *Hub) examineOrigins() {
	for revision, watchers := range h.origins.pending {
		entries, inRing := h.ring.from(revision, h.current)
		o := h.origins.read
		switch {
		case revision > h.current:
			continue
		case inRing:
			o = origin{revision, entries[0].events, len(entries[0].events) <= originEventsMax}
		case o.revision != revision:
			h.maybeReadOrigin(revision)
			continue
		}
		for w := range watchers {
			w.originMatches = o.matches(w)
		}
		delete(h.origins.pending, revision)
	}
}

var errLargeOrigin = errors.New("watch: the revision has too many events")

func (h *Hub) maybeReadOrigin(revision int64) {
	if h.origins.reading {
		return
	}
	h.origins.reading = true
	runCtx := h.runCtx
	h.readers.Go(func() {
		ctx, cancel := context.WithTimeout(runCtx, originReadMax)
		defer cancel()
		o := origin{revision: revision}
		all := &storepb.HistoryRequest{Key: []byte{0}, RangeEnd: []byte{0}, From: revision, To: revision, MinRevision: revision}
		err := h.eachChunk(ctx, all, func(entries []*entry, _ int64) error {
			for _, e := range entries {
				for _, ev := range e.events {
					o.events = append(o.events, &buspb.Event{Key: slices.Clone(ev.Key), Delete: ev.Delete})
				}
			}
			if len(o.events) > originEventsMax {
				return errLargeOrigin
			}
			return nil
		})
		if err != nil {
			o.events = nil
		}
		o.known = err == nil
		_ = h.update(runCtx, func() { h.origins.reading, h.origins.read = false, o }) // a hub that has stopped needs no origin
	})
}
