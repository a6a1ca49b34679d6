package watch_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
)

// The bubble also fails if the goroutine that has received the request of clientv3 outlives its stream.
func TestOnlyClientv3IsSentAwayWhileTheChangeFeedIsMissing(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t)
		patient := g.client()
		patient.create(key("k"))
		synctest.Wait()
		c := g.clientv3()
		c.create(key("k"))
		if _, err := c.stream.Recv(); !errors.Is(err, rpc.ErrCutOff) {
			t.Errorf("the stream of clientv3 has ended with %v, want %v", err, rpc.ErrCutOff)
		}
		synctest.Wait()
		g.publish()
		if got := patient.recv(); !got.Created || got.Canceled {
			t.Errorf("got %v, want a watcher", got)
		}
	})(t)
}

func TestOnlyAWatcherWithoutAStartWaitsForTheFirstRevision(t *testing.T) {
	simulated(func(t *testing.T) {
		first := make(chan int64)
		g := newGateway(t, func(_ *watch.Config, d *watch.Deps) {
			d.FirstRevision = func(ctx context.Context) (revision int64) {
				select {
				case revision = <-first:
				case <-ctx.Done():
				}
				return revision
			}
		})
		arrival := g.put(put("k", "before the request"))
		c := g.client()
		c.watch(keyFrom("other", 2))
		c.create(key("k"))
		synctest.Wait()
		g.put(put("k", "during the wait"))
		first <- arrival - 1
		if got := c.recv().Header.Revision; got != arrival {
			t.Fatalf("the watcher begins after revision %d, want %d", got, arrival)
		}
		c.requireEvents(t, arrival+1)
	})(t)
}

func TestCreateWaitsForRoomInTheOutbox(t *testing.T) {
	simulated(func(t *testing.T) {
		g := newGateway(t, outboxBytes(1))
		g.publish()
		c := g.client()
		c.watch(key("k"))
		g.fillOutbox()
		c.create(key("other"))
		synctest.Wait()
		if g.count(watchersMetric) != 1 {
			t.Error("a client that reads nothing has created a watcher")
		}
		for !c.recv().Created {
		}
	})(t)
}
