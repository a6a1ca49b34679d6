package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

const (
	floodPutBytes  = 512 << 10
	floodPutCalls  = 200
	floodListKeys  = 1000
	floodListCalls = 100
	// floodPutsMax ends the puts early, before they fill etcd's quota or the disk.
	floodPutsMax = 4000

	quietUpdatesPerSecond = 50
	quietLeases           = 10
	quietLeaseSeconds     = 2
)

func floodFigures() (figures []score) {
	for _, title := range []string{"flood of 200 puts of 512 KiB", "flood of 100 lists of 8 MiB"} {
		figures = append(figures,
			score{workload: title, measure: "quiet p99 at the same member, ms"},
			score{workload: title, measure: "quiet p99 at another member, ms"},
			score{workload: title, measure: "failed quiet updates, sum of all rounds", summed: true},
			score{workload: title, measure: "lost leases, sum of all rounds", summed: true},
			score{workload: title, measure: "flood, requests per second", higherIsBetter: true},
			score{workload: title, measure: "flood, refused or failed requests, sum of all rounds", summed: true},
		)
	}
	return figures
}

// runFloodScenario floods the leader from one connection with large puts, and then with large lists.
func runFloodScenario(ctx context.Context, t *trial) []float64 {
	randomObjects.preload(ctx, t, bench.TargetOf(t.cluster), floodListKeys)
	puts := t.flood(ctx, bench.Config{Clients: floodPutCalls, Total: floodPutsMax}, func(ctx context.Context, l *bench.Load, worker int) error {
		_, err := l.Client(worker).Put(ctx, fmt.Sprint("/flood/", worker), randomValue(floodPutBytes))
		return err
	})
	t.pause(ctx)
	return append(puts, t.flood(ctx, bench.Config{Clients: floodListCalls}, func(ctx context.Context, l *bench.Load, worker int) error {
		_, err := l.Client(worker).Get(ctx, podPrefix, clientv3.WithPrefix())
		return err
	})...)
}

// flood repeats op at the leader, beside one quiet client of the leader and one of a follower.
func (t *trial) flood(ctx context.Context, cfg bench.Config, op operation) []float64 {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, leader, err := t.cluster.Leader(ctx)
	if t.err = errors.Join(t.err, err); t.err != nil {
		return nil
	}
	follower := t.cluster.Endpoints()[0]
	if follower == leader {
		follower = t.cluster.Endpoints()[1]
	}
	near, errNear := t.startQuiet(ctx, leader)
	far, errFar := t.startQuiet(ctx, follower)
	if t.err = errors.Join(errNear, errFar); t.err != nil {
		return nil
	}
	var failed atomic.Int64
	cfg.Conns, cfg.Duration = 1, t.card.duration
	began := time.Now()
	r := t.runAt(ctx, &bench.Target{Endpoints: []string{leader}}, cfg, func(ctx context.Context, l *bench.Load, worker int) error {
		ctx, cancel := context.WithTimeout(ctx, pulseWithin)
		defer cancel()
		if op(ctx, l, worker) != nil {
			failed.Add(1)
		}
		return nil
	})
	ended := time.Now()
	t.pause(ctx) // stopping a pulse discards its unfinished calls
	near.updates.stop()
	far.updates.stop()
	nearP99, nearFailed := near.updates.between(began, ended)
	farP99, farFailed := far.updates.between(began, ended)
	return []float64{
		bench.Micros(nearP99) / 1000, bench.Micros(farP99) / 1000, float64(nearFailed + farFailed), float64(near.lost.Load() + far.lost.Load()),
		float64(r.Ops-failed.Load()) / r.Took.Seconds(), float64(failed.Load()),
	}
}

// quietClient makes small conditional updates and keeps short leases alive.
type quietClient struct {
	updates *pulse
	lost    atomic.Int64 // leases that have expired, or that clientv3 has given up
}

func (t *trial) startQuiet(ctx context.Context, endpoint string) (*quietClient, error) {
	client, err := t.connect(endpoint)
	if err != nil {
		return nil, err
	}
	q := new(quietClient)
	for range quietLeases {
		lease, err := client.Grant(ctx, quietLeaseSeconds)
		if err != nil {
			return nil, err
		}
		renewals, err := client.KeepAlive(ctx, lease.ID)
		if err != nil {
			return nil, err
		}
		t.tasks.Go(func() {
			for open := true; open; {
				_, open = <-renewals
			}
			q.lost.Add(1)
		})
	}
	key := "/quiet/" + endpoint
	if _, err := client.Put(ctx, key, ""); err != nil {
		return nil, err
	}
	q.updates = t.startPulse(ctx, quietUpdatesPerSecond, func(ctx context.Context, _ int) error {
		exists := clientv3.Compare(clientv3.Version(key), ">", 0)
		_, err := client.Txn(ctx).If(exists).Then(clientv3.OpPut(key, randomValue(podValueBytes))).Commit()
		return err
	})
	return q, nil
}
