package watch

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/mem"
)

func crowdResponse(w *watcher, revision int) response {
	text := func(format string) mem.Buffer { return mem.SliceBuffer(fmt.Appendf(nil, format, revision)) }
	r := respond(text("header%d "), w.idField, []mem.Buffer{text("e%d ")}, 0)
	r.watcher, r.crowd = w, true
	return r
}

func TestCoalesceLimitsEachWatcherSeparately(t *testing.T) {
	watchers := make([]watcher, 100)
	var taken []response
	for revision := range catchUpRevisionsMax + 1 {
		for i := range watchers {
			taken = append(taken, crowdResponse(&watchers[i], revision))
		}
	}
	var got []int
	for _, r := range coalesce(taken) {
		got = append(got, r.events)
	}
	want := slices.Concat(slices.Repeat([]int{catchUpRevisionsMax}, len(watchers)), slices.Repeat([]int{1}, len(watchers)))
	if !slices.Equal(got, want) {
		t.Errorf("%d responses, want %d; the first has %d events", len(got), len(want), got[0])
	}
}

func TestCoalesceKeepsBarriersAndSharedMessages(t *testing.T) {
	a, b := &watcher{idField: mem.SliceBuffer("a ")}, &watcher{idField: mem.SliceBuffer("b ")}
	shared, progress := crowdResponse(a, 1), respond(mem.SliceBuffer("progress"), nil, nil, 0)
	text := func(r response) string { return string(r.message.buffers.Materialize()) }
	var got []string
	for _, r := range coalesce([]response{shared, crowdResponse(b, 1), crowdResponse(a, 2), progress, crowdResponse(a, 3), crowdResponse(a, 4)}) {
		got = append(got, text(r))
	}
	if want := []string{"header2 a e1 e2 ", "header1 b e1 ", "progress", "header4 a e3 e4 "}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := text(shared); got != "header1 a e1 " {
		t.Errorf("the shared message has become %q", got)
	}
}

func TestCoalesceMergesOtherWatchersOnlyInABacklogAndInOrder(t *testing.T) {
	a, b := &watcher{}, &watcher{}
	for _, c := range []struct {
		watchers []*watcher
		want     []int
	}{
		{slices.Repeat([]*watcher{a}, backlogMin-1), slices.Repeat([]int{1}, backlogMin-1)},
		{slices.Repeat([]*watcher{a}, backlogMin), []int{backlogMin}},
		{append(slices.Repeat([]*watcher{a}, backlogMin), b, a, a, nil, a), []int{backlogMin, 1, 2, 1, 1}},
	} {
		var taken []response
		for revision, w := range c.watchers {
			r := crowdResponse(a, revision)
			r.watcher, r.crowd = w, false
			taken = append(taken, r)
		}
		var got []int
		for _, r := range coalesce(taken) {
			got = append(got, r.events)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("the responses have %v events, want %v", got, c.want)
		}
	}
}
