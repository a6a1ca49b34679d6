package watch_test

import (
	"strings"
	"testing"
)

func TestAWatcherWithAFullOutboxDoesNotReadTheHistoryRepeatedly(t *testing.T) {
	const revisions = 600
	w := newWorld(t, ringBytes(0), outboxBytes(256<<10))
	for range revisions {
		w.put(put("k", strings.Repeat("v", 16<<10)))
	}
	c, request := w.client(), key("k")
	request.StartRevision = 2
	c.watch(request)
	requireSeen(t, c.events(revisions), w.store.expect("k", "", 2, false, false, false))
	var read int64
	w.store.set(func(s *memoryStore) {
		for _, r := range s.requests[1:] { // the size of the events is unknown before the first read
			read += r.To - r.From + 1
		}
	})
	if read > 4*revisions {
		t.Fatalf("the later reads cover %d revisions of a history of %d", read, revisions)
	}
}
