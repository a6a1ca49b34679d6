package watch_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// shape is the header's revision and the number of events of a response.
type shape struct {
	header int64
	events int
}

func (c *client) requireShapes(want ...shape) {
	c.w.t.Helper()
	for i := range want {
		r := c.recv()
		got := shape{r.Header.Revision, len(r.Events)}
		if got != want[i] {
			c.w.t.Fatalf("response %d is %+v, want %+v", i, got, want[i])
		}
	}
	c.silent()
}

func keyFrom(k string, start int64) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte(k), StartRevision: start}
}

func TestHeadersOfAWatcherNeverGoBack(t *testing.T) {
	for _, start := range []int64{2, 3} {
		w := newWorld(t)
		w.put(put("a", "2"))
		w.raise(4) // the gateway has served revision 4 before the change feed has delivered it
		c := w.client()
		created := c.watch(keyFrom("a", start))
		if created.Header.Revision != 4 {
			t.Fatalf("created: %v", created)
		}
		c.progress()
		c.silent()
		for range 3 {
			w.put(put("a", "later"))
		}
		c.requireShapes(shape{4, int(5 - start)}, shape{4, 0}, shape{5, 1})
	}
}

func TestShortBacklogIsOneResponse(t *testing.T) {
	const revisions, every = 5000, 100
	for name, ring := range map[string]int{"history": 0, "history and a short ring": 50_000, "history and a long ring": 1 << 20, "ring": 64 << 20} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, ringBytes(ring))
			w.store.chunkEvents = 7
			w.publish()
			c := w.client()
			c.silent() // the ring grows only while a stream is open
			for i := range revisions {
				w.put(put(fmt.Sprint(i%every), "v"))
			}
			c.watch(keyFrom("0", 2))
			c.requireShapes(shape{revisions + 1, revisions / every})
		})
	}
}

func TestCatchUpCutsAfterThousandRevisions(t *testing.T) {
	const revisions = 25_500 // more than one read
	for name, ring := range map[string]int{"history": 0, "history and ring": 1 << 20, "ring": 64 << 20} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, ringBytes(ring))
			w.store.chunkEvents = 300
			w.publish()
			c := w.client()
			c.silent()
			for range 500 {
				w.store.write(put("other", "v"))
			}
			for range revisions {
				w.store.write(put("a", "v"))
			}
			w.publish()
			c.watch(keyFrom("a", 2))
			current := w.store.current()
			c.requireShapes(append(slices.Repeat([]shape{{current, 1000}}, revisions/1000), shape{current, revisions % 1000})...)
		})
	}
}

func TestSplitThatEtcdWouldNotMakeKeepsTheHeaderBehindLaterEvents(t *testing.T) {
	const revisions = 40
	for name, c := range map[string]struct{ ring, valueBytes, breakAfter int }{
		"large events in the ring":    {ring: 64 << 20, valueBytes: 100 << 10},
		"large events in the history": {valueBytes: 100 << 10},
		"reads that fail":             {valueBytes: 1, breakAfter: 2},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, ringBytes(c.ring), realClock())
			w.store.chunkEvents = 7
			w.store.breakAfter = c.breakAfter
			w.publish()
			client := w.client()
			client.silent()
			for range revisions {
				w.put(put("a", strings.Repeat("v", c.valueBytes)))
			}
			client.watch(keyFrom("a", 2))
			for received := 0; received < revisions; {
				r := client.recv()
				received += len(r.Events)
				if len(r.Events) == revisions || r.Header.Revision != int64(received+1) {
					t.Fatalf("%d events up to revision %d have the header %d", len(r.Events), received+1, r.Header.Revision)
				}
			}
		})
	}
}
