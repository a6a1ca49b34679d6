package watch

import (
	"cmp"
	"slices"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// countEvents attributes events to the watched range. It is for responses whose events may have different keys.
func (s *stream) countEvents(watched kv.Span, events, bytes int) {
	key, end := watched.Wire()
	s.caller.Events(key, end, events, bytes)
}

// Watchers returns the number of watchers.
func (h *Hub) Watchers() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return int64(h.states[synced] + h.states[unsynced] + h.states[reading] + h.states[victim] + h.states[early])
}

// LateWatchers returns at most limit watchers that are not synced. The watcher that is furthest behind is first.
func (h *Hub) LateWatchers(limit int) []*gatewaypb.LateWatcher {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.states[unsynced]+h.states[reading]+h.states[victim] == 0 {
		return nil
	}
	var furthest []*watcher
	for s := range h.streams {
		for _, w := range s.watchers {
			if w.state == synced || w.state == compacted || w.next > h.current || len(furthest) == limit && w.next >= furthest[limit-1].next {
				continue
			}
			i, _ := slices.BinarySearchFunc(furthest, w, func(a, b *watcher) int { return cmp.Compare(a.next, b.next) })
			furthest = slices.Insert(furthest, i, w)[:min(len(furthest)+1, limit)]
		}
	}
	late := make([]*gatewaypb.LateWatcher, len(furthest))
	for i, w := range furthest {
		key, end := w.want.span.Wire()
		late[i] = w.stream.caller.LateWatcher(key, end, h.current-w.next+1, w.state == victim)
	}
	return late
}
