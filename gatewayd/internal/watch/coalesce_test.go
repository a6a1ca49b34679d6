package watch

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/mem"
)

// responsesOf returns a response with one event for each element. A nil watcher's response cannot be merged.
func responsesOf(watchers []*watcher) []response {
	var all []response
	for revision, w := range watchers {
		header := mem.SliceBuffer(fmt.Appendf(nil, "header%d ", revision))
		event := mem.SliceBuffer(fmt.Appendf(nil, "e%d ", revision))
		r := respond(header, nil, []mem.Buffer{event}, 0)
		r.watcher = w
		all = append(all, r)
	}
	return all
}

func TestCoalesceTakesTheLastHeaderAndKeepsSharedMessages(t *testing.T) {
	a := &watcher{}
	taken := responsesOf(append([]*watcher{a, a}, make([]*watcher, backlogMin)...))
	shared := taken[0].message
	merged := string(coalesce(taken)[0].message.buffers.Materialize())
	if merged != "header1 e0 e1 " {
		t.Errorf("the merged message is %q", merged)
	}
	original := string(shared.buffers.Materialize())
	if original != "header0 e0 " {
		t.Errorf("the shared message has become %q", original)
	}
}

func TestCoalesceMergesOnlyInABacklogAndInOrder(t *testing.T) {
	a, b := &watcher{}, &watcher{}
	for _, c := range []struct {
		watchers []*watcher
		want     []int
	}{
		{slices.Repeat([]*watcher{a}, backlogMin), slices.Repeat([]int{1}, backlogMin)},
		{slices.Repeat([]*watcher{a}, backlogMin+1), []int{backlogMin + 1}},
		{slices.Repeat([]*watcher{a}, catchUpRevisionsMax+1), []int{catchUpRevisionsMax, 1}},
		{append(slices.Repeat([]*watcher{a}, backlogMin), b, a, a, nil, nil, a), []int{backlogMin, 1, 2, 1, 1, 1}},
	} {
		var got []int
		for _, r := range coalesce(responsesOf(c.watchers)) {
			got = append(got, r.events)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("the responses have %v events, want %v", got, c.want)
		}
	}
}
