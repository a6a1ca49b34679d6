package watch_test

import (
	"context"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
)

// createDuring creates a watcher of all keys, and runs during while the check of its permission waits. The check then
// returns verdict. The gateway has acknowledged revision 3 before, which the change feed has not delivered.
func createDuring(t *testing.T, verdict error, during func(*world)) (*world, *client) {
	checking := make(chan struct{})
	checked := make(chan struct{})
	w := newWorld(t, func(_ *watch.Config, d *watch.Deps) {
		d.Authorize = func(_ context.Context, _, end []byte) error {
			if len(end) > 0 { // client.silent asks for a single key
				close(checking)
				<-checked
			}
			return verdict
		}
	})
	w.put(put("delivered", ""))
	w.raise(w.store.write(put("acknowledged", "")))
	c := w.client()
	c.create(everything())
	<-checking
	during(w)
	close(checked)
	return w, c
}

func TestWatcherStartsWhenItsRequestArrives(t *testing.T) {
	for name, test := range map[string]struct {
		during func(*world)
		origin int64
	}{
		"no write":            {func(*world) {}, 3},
		"a delivered put":     {func(w *world) { w.put(put("a", "")) }, 3},
		"an acknowledged put": {func(w *world) { w.raise(w.store.write(put("a", ""))) }, 3},
		"many puts": {func(w *world) {
			for range 1200 {
				w.put(put("a", ""))
			}
		}, 3},
		"a gap in the change feed": {func(w *world) {
			w.store.write(put("a", ""))
			w.lose()
		}, 3},
		"a compaction": {func(w *world) {
			w.store.write(put("a", ""))
			w.store.compactTo(w.store.write(put("a", "")))
			w.store.write(put("b", ""))
			w.lose()
		}, 5},
	} {
		t.Run(name, func(t *testing.T) {
			w, c := createDuring(t, nil, test.during)
			created := c.recv()
			if !created.Created || created.Canceled || created.Header.Revision != test.origin {
				t.Fatalf("got %v, want a watcher that starts after revision %d", created, test.origin)
			}
			w.put(put("last", ""))
			want := w.store.expect("\x00", "\x00", test.origin+1, false, false, false)
			requireSeen(t, c.events(len(want)), want)
			c.silent()
		})
	}
}

func TestDeniedWatcherGetsNoEventFromItsWait(t *testing.T) {
	_, c := createDuring(t, rpctypes.ErrGRPCPermissionDenied, func(w *world) { w.put(put("secret", "")) })
	got := c.recv()
	if !got.Canceled || len(got.Events) > 0 {
		t.Fatalf("got %v, want a refusal", got)
	}
	c.silent()
}

func TestCompactionSparesAWatcherThatCatchesUpOnItsWait(t *testing.T) {
	w, c := createDuring(t, nil, func(w *world) {
		w.store.write(put("a", ""))
		w.lose()
		w.store.set(func(s *memoryStore) { s.applied = 1 }) // the read of the history waits
	})
	origin := c.recv().Header.Revision
	w.store.compactTo(w.store.write(put("b", "")))
	w.publish()
	w.store.set(func(s *memoryStore) {
		s.unpurged = true
		s.applied = 0
	})
	got := c.recv()
	if len(got.Events) == 0 || got.Events[0].Kv.ModRevision != origin+1 {
		t.Errorf("got %v, want the event of revision %d", got, origin+1)
	}
}

func TestWatcherThatArrivesBeforeTheChangeFeed(t *testing.T) {
	for name, test := range map[string]struct{ first, origin int64 }{
		"begins after the first revision":                {2, 2},
		"begins with the feed if there is no first read": {0, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, func(_ *watch.Config, d *watch.Deps) {
					d.FirstRevision = func(context.Context) int64 { return test.first }
				})
				w.store.write(put("before", ""))
				c := w.client()
				c.create(everything())
				synctest.Wait()
				w.raise(w.store.write(put("behind the request", "")))
				w.lose()
				got := c.recv().Header.Revision
				if got != test.origin {
					t.Fatalf("the watcher begins after revision %d, want %d", got, test.origin)
				}
				w.put(put("last", ""))
				want := w.store.expect("\x00", "\x00", test.origin+1, false, false, false)
				requireSeen(t, c.events(len(want)), want)
			})
		})
	}
}
