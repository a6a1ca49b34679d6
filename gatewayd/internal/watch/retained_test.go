package watch_test

import (
	"strings"
	"testing"
	"testing/synctest"
)

// In each case, a compaction overtakes a watcher of the key "k" from revision 2.
func TestCompactionSparesAWatcherThatTheGatewayHasDelayed(t *testing.T) {
	for name, delay := range map[string]func(*gateway, *client){
		"by a full budget": func(g *gateway, c *client) {
			c.watch(key("k"))
			free := g.fillBudget()
			g.put(put("k", mediumValue))
			g.compact()
			g.publish()
			free()
			g.tick()
		},
		"by a hand-over that fails": func(g *gateway, c *client) {
			c.watch(keyFrom("k", 2))
			g.shed(func() error {
				g.put(put("k", "v"))
				g.compact()
				g.publish()
				return errNoNote
			})
		},
		"by a gap while it waits for the change feed": func(g *gateway, c *client) {
			g.raise(g.store.write(put("k", "v")))
			c.watch(keyFrom("k", 2))
			g.compact()
			g.lose()
		},
		"by a gap that fills its outbox": func(g *gateway, c *client) {
			c.watch(key("k"))
			for range 12 {
				g.store.write(put("k", strings.Repeat("v", 256<<10)))
			}
			g.lose()
			synctest.Wait()
			if g.count(refusedMetric) == 0 {
				g.t.Fatal("the outbox has taken all events")
			}
			g.compact()
			g.publish()
		},
	} {
		t.Run(name, simulated(func(t *testing.T) {
			g := newGateway(t, outboxBytes(1))
			g.publish()
			c := g.clientv3()
			delay(g, c)
			c.requireEvents(t, 2)
		}))
	}
}

func TestCompactionCancelsTheWatcherOfASlowClient(t *testing.T) {
	for name, before := range map[string]func(*gateway, *client){
		"that was never delayed": func(*gateway, *client) {},
		"that the budget has delayed earlier": func(g *gateway, c *client) {
			free := g.fillBudget()
			g.put(put("k", mediumValue))
			free()
			g.tick()
			c.events(1)
		},
		"whose hand-over has failed earlier": func(g *gateway, _ *client) { g.shed(func() error { return errNoNote }) },
	} {
		t.Run(name, simulated(func(t *testing.T) {
			g := newGateway(t, outboxBytes(1))
			g.put(put("other", "")) // Shed needs an origin that the store can read
			c := g.clientv3()
			c.watch(key("k"))
			before(g, c)
			g.fillOutbox()
			g.compact()
			g.publish()
			if g.count(watchersMetric) != 0 {
				t.Error("the watcher still waits for its client")
			}
			c.requireCompacted()
		}))
	}
}

// The watcher needs the history with or without the wait, so the gateway is not at fault.
func TestCompactionCancelsAnEarlyWatcherFromBeforeTheRing(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t)
		g.put(put("k", "v"))
		g.raise(g.store.write(put("k", "v")))
		c := g.client()
		c.watch(keyFrom("k", 2))
		g.compact()
		g.publish()
		c.requireCompacted()
	})(t)
}

func TestOnlyAReadForARetainedWatcherIsRetained(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t)
		g.publish()
		c := g.client()
		c.watch(key("k"))
		g.store.write(put("k", "v"))
		g.store.set(func(s *memoryStore) { s.failures = 1 }) // further watchers join before the next attempt
		g.lose()
		synctest.Wait()
		const further = 50
		for range further {
			c.watch(keyFrom("k", 2))
		}
		g.tick()
		c.events(1 + further)
		c.watch(keyFrom("k", 2))
		c.events(1)
		g.store.set(func(s *memoryStore) {
			if len(s.requests) != 3 || !s.requests[1].Retained || s.requests[2].Retained {
				t.Errorf("the reads are %v, want a failed one, a retained one and another one", s.requests)
			}
		})
	})(t)
}
