package watch_test

import (
	"strings"
	"testing"
	"time"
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

func TestNewWatchersWaitOneTickForASlowReader(t *testing.T) {
	w := newWorld(t, ringBytes(0))
	w.put(put("k", "v"))
	w.put(put("other", "v"))
	w.store.set(func(s *memoryStore) { s.applied = 1 }) // all readers wait
	c := w.client()
	for range 4 {
		request := key("k")
		request.StartRevision = 2
		c.watch(request)
	}
	w.clock.Advance(100 * time.Millisecond)
	const reads = "quartet_gatewayd_watch_history_reads_total"
	for w.count(reads) < 2 && w.ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	w.store.set(func(s *memoryStore) { s.applied = 0 })
	c.events(4)
	got := w.count(reads)
	if got != 2 {
		t.Errorf("%.0f reads, want one for the first watcher and one for the others", got)
	}
}

func TestABurstOfOldWatchersSharesOneRead(t *testing.T) {
	const (
		watchers  = 30
		revisions = 3000
		readers   = 1
	)
	w := newWorld(t, ringBytes(0))
	for range revisions {
		w.store.write(put("other", "v"))
	}
	w.put(put("k", "v"))
	w.store.set(func(s *memoryStore) { s.applied = 1 }) // the first reader waits
	c := w.client()
	for i := range int64(watchers) {
		request := key("k")
		request.StartRevision = 2 + i*revisions/watchers
		c.watch(request)
	}
	w.store.set(func(s *memoryStore) { s.applied = 0 })
	c.events(readers)
	c.silent()
	w.put(put("other", "v"))
	const reads = "quartet_gatewayd_watch_history_reads_total"
	if got := w.count(reads); got != readers {
		t.Fatalf("%.0f reads before the tick, want %d", got, readers)
	}
	w.clock.Advance(100 * time.Millisecond)
	c.events(watchers - readers)
	if got := w.count(reads); got != readers+1 {
		t.Errorf("%.0f reads, want %d", got, readers+1)
	}
}
