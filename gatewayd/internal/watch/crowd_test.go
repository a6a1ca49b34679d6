package watch_test

import (
	"fmt"
	"testing"
)

// TestCrowdGetsSeveralRevisionsAtATime: each of a crowd gets every event in order, in fewer
// responses, and no progress ahead of them. A lone watcher gets the same events.
func TestCrowdGetsSeveralRevisionsAtATime(t *testing.T) {
	const crowd, bursts, puts = 300, 4, 10
	w := newWorld(t)
	w.publish()
	c, alone := w.client(), w.client()
	for range crowd {
		c.watch(key("a"))
	}
	alone.watch(everything())
	for range bursts {
		c.progress()
		for i := range puts {
			w.put(put("a", fmt.Sprint(i)))
		}
	}
	want := w.store.expect("a", "", 2, false, false, false)
	got, responses := make([][]seen, crowd), 0
	for left := crowd * len(want); left > 0; responses++ {
		r := c.recv()
		if len(r.Events) == 0 {
			for _, events := range got {
				requireSeen(t, events, want[:r.Header.Revision-1])
			}
			continue
		}
		if last := r.Events[len(r.Events)-1].Kv.ModRevision; r.Header.Revision < last {
			t.Fatalf("header at %d with an event of %d", r.Header.Revision, last)
		}
		got[r.WatchId] = append(got[r.WatchId], eventsOf(r)...)
		left -= len(r.Events)
	}
	for _, events := range got {
		requireSeen(t, events, want)
	}
	if responses >= crowd*len(want) {
		t.Errorf("%d responses for %d events", responses, crowd*len(want))
	}
	var others []seen
	for len(others) < len(want) {
		others = append(others, eventsOf(alone.recv())...)
	}
	requireSeen(t, others, want)
}

// TestCrowdIsNotLeftWaiting: what was held back leaves though nothing follows it.
func TestCrowdIsNotLeftWaiting(t *testing.T) {
	const crowd = 300
	w := newWorld(t)
	w.publish()
	c := w.client()
	for range crowd {
		c.watch(key("a"))
	}
	for range 5 {
		w.put(put("a", ""))
		c.events(crowd)
	}
}
