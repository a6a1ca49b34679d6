package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// runRoles adds roles from one caller, as a provisioning script does. Each role gets a permission and a new user.
func runRoles(ctx context.Context, l *load) ([]time.Duration, error) {
	l.cfg.Clients = 1
	cl := l.client(0)
	return each(ctx, l, func(ctx context.Context, _, n int) error {
		name := fmt.Sprint("tenant-", n)
		_, errRole := cl.RoleAdd(ctx, name)
		_, errPermission := cl.RoleGrantPermission(ctx, name, l.key(n), "", clientv3.PermissionType(clientv3.PermReadWrite))
		_, errUser := cl.UserAddWithOptions(ctx, name, "", &clientv3.UserAddOptions{NoPassword: true})
		_, errGrant := cl.UserGrantRole(ctx, name, name)
		return errors.Join(errRole, errPermission, errUser, errGrant)
	})
}

// readLastRevisions finds the revision at which the watcher of each key has caught up.
func readLastRevisions(ctx context.Context, l *load) error {
	resp, err := l.client(0).Get(ctx, keyPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return err
	}
	for _, kv := range resp.Kvs {
		l.last = append(l.last, kv.ModRevision)
	}
	return nil
}

// runCatchUp starts a watcher for each key at once, each at a random old revision. An operation ends when its watcher has
// the key's last event.
func runCatchUp(ctx context.Context, l *load) ([]time.Duration, error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	latencies := make([]time.Duration, len(l.last))
	began := time.Now()
	err := times(ctx, len(l.last), len(l.last), func(_ context.Context, n int) error {
		start := 1 + rand.Int64N(l.last[n])
		for resp := range l.client(n).Watch(watching, l.key(n), clientv3.WithRev(start)) {
			if resp.Err() != nil {
				cancel()
				return resp.Err()
			}
			if count := len(resp.Events); count > 0 && resp.Events[count-1].Kv.ModRevision == l.last[n] {
				latencies[n] = time.Since(began)
				return nil
			}
		}
		return watching.Err()
	})
	return latencies, err
}
