package watch_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
)

func TestPausedStreamMovesOnlyIfItsNoteWasLeftAndIsComplete(t *testing.T) {
	for name, test := range map[string]struct {
		err     error
		creates bool
		moved   int
	}{
		"the note is left":     {moved: 1},
		"the note is not left": {err: errNoNote},
		"a watcher is added":   {creates: true},
	} {
		t.Run(name, simulated(func(t *testing.T) {
			g := newGateway(t)
			g.publish()
			c := g.clientv3()
			c.watch(keyFrom("k", 2))
			moved := g.shed(func() error {
				if test.creates {
					c.watch(keyFrom("added", 2))
				}
				g.put(put("k", "v"))
				g.tick()
				c.silent()
				if g.count(readsMetric) > 0 {
					t.Error("the hub reads the history for a paused stream")
				}
				return test.err
			})
			if moved != test.moved {
				t.Fatalf("%d streams have moved, want %d", moved, test.moved)
			}
			if moved == 0 {
				c.requireEvents(t, 2)
			}
		}))
	}
}

// In each case, the watcher of the key "k" resumes at the compacted revision start. It must get all events from there on.
func TestWatcherResumesAfterItsNote(t *testing.T) {
	for name, test := range map[string]struct {
		start      int64
		beforeStop func(*gateway)
	}{
		"that was up to date": {2, func(g *gateway) { g.put(put("other", "")) }},
		"that was behind": {2, func(g *gateway) {
			g.store.write(put("k", "unread"))
			g.store.set(func(s *memoryStore) { s.failures = 1 })
			g.lose()
		}},
		"that had not reached its start": {4, func(*gateway) {}},
	} {
		t.Run(name, simulated(func(t *testing.T) {
			old := newGateway(t)
			old.publish()
			old.clientv3().watch(keyFrom("k", test.start))
			test.beforeStop(old)
			synctest.Wait()
			old.stopHub()
			for range 3 {
				old.store.write(put("k", "after the stop"))
			}
			g := old.successor(t)
			g.compact()
			g.publish()
			c := g.clientv3()
			c.watch(keyFrom("k", test.start))
			c.requireEvents(t, test.start)
			c.silent()
		}))
	}
}

func TestResumedWatcherSkipsThePurgedRevisionsOfItsNote(t *testing.T) {
	simulated(func(t *testing.T) {
		old := newGateway(t)
		old.publish()
		old.clientv3().watch(keyFrom("k", 2))
		old.put(put("other", ""))
		old.stopHub()
		g := old.successor(t)
		g.store.set(func(s *memoryStore) { s.unpurged = false })
		g.store.compactTo(g.store.write(put("k", "v")))
		g.publish()
		c := g.clientv3()
		c.watch(keyFrom("k", 2))
		c.requireEvents(t, 2)
	})(t)
}

func TestResumedWatcherGetsThePrevKVAtTheCompactRevision(t *testing.T) {
	simulated(func(t *testing.T) {
		old := newGateway(t)
		request := keyFrom("k", old.put(put("k", "previous"))+1)
		request.PrevKv = true
		old.clientv3().watch(request)
		old.stopHub()
		g := old.successor(t)
		g.store.compactTo(g.store.write(put("k", "v")))
		g.publish()
		c := g.clientv3()
		c.watch(request)
		requireSeen(t, c.events(1), []seen{{revision: request.StartRevision, key: "k", value: "v", prev: "previous"}})
	})(t)
}

func TestWhichWatchersSearchForANote(t *testing.T) {
	simulated(func(t *testing.T) {
		const compacted, inHistory, inRing = 2, 3, 4
		old := newGateway(t)
		old.publish()
		c := old.clientv3()
		c.watch(keyFrom("noted", compacted))
		c.watch(keyFrom("also noted", compacted))
		old.stopHub()
		g := old.successor(t, ringBytes(1<<20), func(_ *watch.Config, d *watch.Deps) {
			d.Authorize = func(_ context.Context, key, _ []byte) error {
				if string(key) == "secret" {
					return rpctypes.ErrGRPCPermissionDenied
				}
				return nil
			}
		})
		g.store.write(put("other", ""))
		g.compact()
		g.lose()
		g.put(put("other", ""))
		expect := func(c *client, k string, start, want int64, what string) {
			t.Helper()
			c.create(keyFrom(k, start))
			synctest.Wait()
			if got := g.notes.searches.Swap(0); got != want {
				t.Errorf("%s: %d searches, want %d", what, got, want)
			}
		}
		expect(g.client(), "noted", compacted, 0, "a client that does not resume")
		c = g.clientv3()
		expect(g.clientv3(), "secret", inRing, 1, "a denied watcher")
		expect(c, "secret", 0, 0, "a denied watcher that cannot be a resumed one")
		expect(c, "k", inRing, 0, "a start in the ring")
		expect(c, "noted", compacted, 1, "a compacted start")
		expect(c, "also noted", compacted, 0, "a watcher in the same note")
		g.clock.Advance(2 * time.Minute)
		expect(c, "also noted", compacted, 1, "a watcher in an expired note")
		expect(c, "k", inHistory, 1, "a start in the history")
		expect(c, "l", inHistory, 0, "a start in the history after a search in vain")
		expect(c, "k", compacted, 1, "a compacted start after a search in vain")
		g.compact()
		g.publish()
		expect(c, "k", inRing, 1, "a compacted start in the ring")
	})(t)
}

func TestWaitForANoteIsLimited(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t)
		g.notes.finding = func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		g.put(put("k", "v"))
		c := g.clientv3()
		c.watch(keyFrom("k", 2))
		c.requireEvents(t, 2)
	})(t)
}
