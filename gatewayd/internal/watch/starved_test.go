package watch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
)

func TestStarvedWatcherReadsNothingUntilTheBudgetHasRoom(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t)
		g.publish()
		c := g.client()
		c.watch(key("k"))
		free := g.fillBudget()
		g.put(put("k", mediumValue))
		g.tick()
		c.watch(keyFrom("other", 2)) // its stream is full, so it waits too
		g.tick()
		if reads := g.count(readsMetric); reads > 0 {
			t.Errorf("%.0f reads of the history while the budget is full", reads)
		}
		free()
		g.tick()
		c.requireEvents(t, 2)
	})(t)
}

func TestWatcherThatItsOwnBacklogHasStarvedContinuesWithoutATick(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t, outboxBytes(budgetBytes)) // only the budget refuses events
		g.publish()
		c := g.client()
		c.watch(key("k"))
		g.fillOutbox()
		c.requireEvents(t, 2)
	})(t)
}

func TestSmallEventsPassAFullBudgetOnlyIfTheClientKeepsUp(t *testing.T) {
	simulated(func(t *testing.T) {
		const unreadBytes = 1 << 20
		g := newGateway(t)
		g.publish()
		c := g.client()
		c.watch(key("k"))
		own := <-g.calls
		g.fillBudget()
		own.Queue(unreadBytes) // as if gRPC had queued earlier responses
		for puts := 0; g.count(refusedMetric) == 0; puts++ {
			if puts == 100 {
				t.Fatal("the budget refuses no small event")
			}
			g.put(put("k", "v"))
			synctest.Wait()
		}
		own.Queue(-unreadBytes)
		g.tick()
		c.requireEvents(t, 2)
	})(t)
}

func TestStarvedStreamsTakeTurnsWhileRoomIsShort(t *testing.T) {
	simulated(func(t *testing.T) {
		const streams = 20
		g := newGateway(t)
		g.publish()
		for range streams {
			g.client().watch(key("k"))
		}
		free := g.fillBudget()
		g.put(put("k", mediumValue))
		free()
		g.other.Queue(g.budget.BacklogRoom() - 64<<10)
		g.tick()
		if served, again := g.count(eventsMetric), g.count(refusedMetric)-streams; served == 0 || served == streams || again > 0 {
			t.Errorf("%.0f of %d streams have continued at the first tick, and %.0f were refused again", served, streams, again)
		}
		for range streams {
			g.tick()
		}
		if served := g.count(eventsMetric); served != streams {
			t.Errorf("%.0f of %d streams have continued", served, streams)
		}
	})(t)
}

func TestBacklogComesInShortResponsesWhileRoomIsShort(t *testing.T) {
	simulated(func(t *testing.T) {
		const revisions = 20
		g := newGateway(t)
		for range revisions {
			g.put(put("k", mediumValue))
		}
		g.other.Queue(g.budget.BacklogRoom() - 1<<20)
		c := g.client()
		c.watch(keyFrom("k", 2))
		if events := len(c.recv().Events); events == 0 || events > revisions/4 {
			t.Errorf("the first response has %d of %d events", events, revisions)
		}
	})(t)
}

func TestStreamedRevisionCountsInTheBudgetUntilItIsSent(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t, func(c *watch.Config, _ *watch.Deps) { c.RevisionBytesMax, c.RequestBytesMax = 1<<10, 1000 })
		g.store.chunkEvents = 3
		g.publish()
		c := g.client()
		c.watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l")})
		var puts []op
		for i := range streamedKeys {
			puts = append(puts, put(fmt.Sprint("k", i), strings.Repeat("v", 60<<10)))
		}
		g.store.write(puts...)
		g.lose()
		synctest.Wait()
		unread := g.budget.Usage().Held
		c.events(streamedKeys)
		synctest.Wait()
		if read := g.budget.Usage().Held; unread < 1<<20 || read > 0 {
			t.Errorf("the stream holds %d bytes before its client has read the revision, and %d afterwards", unread, read)
		}
	})(t)
}
