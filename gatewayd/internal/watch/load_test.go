package watch

import "testing"

func TestLateWatchersAreThoseFurthestBehind(t *testing.T) {
	s := &stream{watchers: map[int64]*watcher{}}
	h := &Hub{current: 100, streams: map[*stream]struct{}{s: {}}}
	for next := range h.current {
		w := &watcher{stream: s, next: next, state: []state{synced, victim, reading}[next%3]}
		s.watchers[next] = w
		h.states[w.state]++
	}
	late := h.LateWatchers(2)
	if len(late) != 2 || late[0].RevisionsBehind != 100 || !late[0].Blocked || late[1].RevisionsBehind != 99 || late[1].Blocked {
		t.Errorf("got %v", late)
	}
}
