package watch_test

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/bus"
)

// omit publishes what was written as a summary, as a store does with a large batch.
func (w *world) omit() {
	b, keys := w.store.batch(), bus.NewSummarizer()
	for _, r := range b.Revisions {
		for _, ev := range r.Events {
			keys.Add(ev.Key)
		}
	}
	b.Revisions, b.Pull, b.Omitted = nil, true, keys.Summary()
	must(w.hub.Accept(w.ctx, b))
}

func TestOmittedEventsDoNotAffectWatchersOfOtherKeys(t *testing.T) {
	w := newWorld(t)
	w.put(put("b", "1"), put("d", "1"))
	c := w.client()
	c.watch(key("c"))
	c.watch(&pb.WatchCreateRequest{Key: []byte("b\x00"), RangeEnd: []byte("d")})
	w.store.write(del("b"), del("d"))
	w.store.compactTo(w.store.write(put("e", "1")))
	w.omit()
	revision := w.put(put("c", "1"))
	for range 2 {
		requireSeen(t, eventsOf(c.recv()), []seen{{revision: revision, key: "c", value: "1"}})
	}
	if reads := w.count("quartet_gatewayd_watch_history_reads_total"); reads > 0 {
		t.Errorf("the hub read the history %v times", reads)
	}
}

func TestUpToDateWatcherReadsAGapUntilItIsPurged(t *testing.T) {
	for name, c := range map[string]struct {
		gap    func(*world)
		purged bool
	}{
		"omitted": {gap: (*world).omit},
		"lost":    {gap: (*world).lose},
		"purged":  {gap: (*world).omit, purged: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.put(put("a", "1"))
			client := w.client()
			client.watch(&pb.WatchCreateRequest{Key: []byte("a"), PrevKv: true})
			deleted := w.store.write(del("a"))
			compact := w.store.write(put("b", "1"))
			w.store.set(func(s *memoryStore) { s.compact, s.unpurged = compact, !c.purged })
			c.gap(w)
			if got := client.recv(); !c.purged {
				requireSeen(t, eventsOf(got), []seen{{revision: deleted, key: "a", delete: true, prev: "1"}})
			} else if !got.Canceled || got.CompactRevision != compact {
				t.Errorf("got %v, want a cancellation at revision %d", got, compact)
			}
		})
	}
}
