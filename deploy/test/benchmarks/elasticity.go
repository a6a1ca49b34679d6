package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	elasticTitle   = "from one server to three and back"
	elasticServers = 3
	elasticClients = 300
	// The gateways have the connection age elasticAge, and the clients get elasticSpread to move.
	elasticAge, elasticSpread = 10 * time.Second, 40 * time.Second
	// The busy key changes elasticPutsPerSecond times a second. Every tenth put compacts to elasticHistory revisions before it.
	elasticPutsPerSecond = 5
	elasticHistory       = 50
	busyKey, quietKey    = "busy", "quiet"
)

var elasticityFigures = []score{
	{workload: elasticTitle, measure: "largest share of the events with three servers, %"},
	{workload: elasticTitle, measure: fmt.Sprintf("canceled watches of %d, sum of all rounds", 2*elasticClients), summed: true},
	{workload: elasticTitle, measure: "missed or repeated events, sum of all rounds", summed: true},
}

// elasticTrial has clientv3 clients behind a balancer. Each client watches a busy key and a quiet key.
type elasticTrial struct {
	*trial
	balancer        *balancer
	canceled, wrong atomic.Int64
	seen            []*atomic.Int64 // by watcher, the last revision; -1 after its end
}

// runElasticityScenario scales the servers behind a balancer under compaction. The servers are gateways, etcd's proxies,
// or etcd's members.
func runElasticityScenario(ctx context.Context, t *trial) []float64 {
	e := &elasticTrial{trial: t}
	share, err := e.scale(ctx)
	t.err = err
	return []float64{share, float64(e.canceled.Load()), float64(e.wrong.Load())}
}

func (e *elasticTrial) scale(ctx context.Context) (share float64, err error) {
	servers := e.memberFronts()[:elasticServers]
	for i := 0; (e.proxied || e.cluster.Kind().Quartet()) && i < len(servers); i++ {
		if servers[i], err = e.addFront(ctx, fmt.Sprint("--max-connection-age=", elasticAge)); err != nil {
			return 0, err
		}
	}
	if e.balancer, err = startBalancer(ctx, servers[:1]); err != nil {
		return 0, err
	}
	for range elasticClients {
		client, err := e.connect(e.balancer.listener.Addr().String())
		if err != nil {
			return 0, err
		}
		if err := errors.Join(e.watch(ctx, client, busyKey), e.watch(ctx, client, quietKey)); err != nil {
			return 0, err
		}
	}
	writes := e.startPulse(ctx, elasticPutsPerSecond, e.write)

	e.balancer.use(servers)
	if err := clock.Sleep(ctx, elasticSpread); err != nil {
		return 0, err
	}
	e.balancer.takeLargestShare()
	e.pause(ctx)
	share = e.balancer.takeLargestShare()

	err = e.restart(ctx, servers)
	e.balancer.use(servers[:1])
	if err = errors.Join(err, e.restart(ctx, servers[1:])); err != nil { // their clients cannot return
		return 0, err
	}
	writes.stop()
	return share, e.awaitLastEvents(ctx)
}

func (e *elasticTrial) write(ctx context.Context, n int) error {
	put, err := e.client.Put(ctx, busyKey, "changed")
	if err == nil && n%10 == 0 && n > elasticHistory {
		_, err = e.client.Compact(ctx, put.Header.Revision-elasticHistory)
	}
	return err
}

// watch returns when the watcher exists, and counts its faults until ctx ends.
func (e *elasticTrial) watch(ctx context.Context, client *clientv3.Client, key string) error {
	responses := client.Watch(ctx, key, clientv3.WithCreatedNotify())
	if created := <-responses; !created.Created {
		return fmt.Errorf("watch %s: %w", key, errors.Join(created.Err(), ctx.Err()))
	}
	seen := new(atomic.Int64)
	e.seen = append(e.seen, seen)
	e.tasks.Go(func() {
		var version int64
		for response := range responses {
			for _, event := range response.Events {
				if event.Kv.Version != version+1 {
					e.wrong.Add(1)
				}
				version = event.Kv.Version
				seen.Store(event.Kv.ModRevision)
			}
		}
		e.canceled.Add(1)
		seen.Store(-1)
	})
	return nil
}

// restart sends SIGTERM to each server in turn, and starts it again.
func (e *elasticTrial) restart(ctx context.Context, servers []front) error {
	for _, f := range servers {
		if err := errors.Join(e.cluster.Terminate(ctx, f.process), e.cluster.Restart(f.process), e.waitFront(ctx, f)); err != nil {
			return err
		}
		e.pause(ctx)
	}
	return nil
}

// awaitLastEvents changes both keys, and waits until every watcher has that event or has ended.
func (e *elasticTrial) awaitLastEvents(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pulseWithin)
	defer cancel()
	last, err := e.client.Txn(ctx).Then(clientv3.OpPut(busyKey, "last"), clientv3.OpPut(quietKey, "last")).Commit()
	if err != nil {
		return err
	}
	for _, seen := range e.seen {
		for seen.Load() >= 0 && seen.Load() < last.Header.Revision {
			if clock.Sleep(ctx, memoryPollInterval) != nil {
				e.wrong.Add(1)
				break
			}
		}
	}
	return nil
}
