package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
)

// growthWorkload returns a workload of "quartet bench", or one that needs a cluster in the shape of its dimension.
func growthWorkload(name string) bench.Workload {
	switch name {
	case "roles":
		return bench.Workload{Run: runRoles}
	case "catch-up":
		w := new(oldWatchers)
		return bench.Workload{Prepare: w.readLastRevisions, Run: w.catchUp}
	default:
		return bench.Workloads[name]
	}
}

// runRoles adds roles from one caller, as a provisioning script does. Each role gets a permission and a new user.
func runRoles(ctx context.Context, l *bench.Load) ([]time.Duration, error) {
	l.Config.Clients = 1
	cl := l.Client(0)
	return bench.Each(ctx, l, func(ctx context.Context, _, n int) error {
		name := fmt.Sprint("tenant-", n)
		_, errRole := cl.RoleAdd(ctx, name)
		_, errPermission := cl.RoleGrantPermission(ctx, name, l.Key(n), "", clientv3.PermissionType(clientv3.PermReadWrite))
		_, errUser := cl.UserAddWithOptions(ctx, name, "", &clientv3.UserAddOptions{NoPassword: true})
		_, errGrant := cl.UserGrantRole(ctx, name, name)
		return errors.Join(errRole, errPermission, errUser, errGrant)
	})
}

// oldWatchers is a workload with one watcher for each key.
type oldWatchers struct {
	last []int64 // the last revision of each key
}

// readLastRevisions finds the revision at which the watcher of each key has caught up.
func (w *oldWatchers) readLastRevisions(ctx context.Context, l *bench.Load) error {
	resp, err := l.Client(0).Get(ctx, bench.KeyPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return err
	}
	w.last = make([]int64, len(resp.Kvs))
	for i, kv := range resp.Kvs {
		w.last[i] = kv.ModRevision
	}
	return nil
}

// catchUp starts a watcher for each key at once, each at a random old revision. An operation ends when its watcher has
// the key's last event.
func (w *oldWatchers) catchUp(ctx context.Context, l *bench.Load) ([]time.Duration, error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	latencies := make([]time.Duration, len(w.last))
	began := time.Now()
	err := bench.Times(ctx, len(w.last), len(w.last), func(_ context.Context, n int) error {
		start := 1 + rand.Int64N(w.last[n])
		for resp := range l.Client(n).Watch(watching, l.Key(n), clientv3.WithRev(start)) {
			if resp.Err() != nil {
				cancel()
				return resp.Err()
			}
			if count := len(resp.Events); count > 0 && resp.Events[count-1].Kv.ModRevision == w.last[n] {
				latencies[n] = time.Since(began)
				return nil
			}
		}
		return watching.Err()
	})
	return latencies, err
}
