package cli

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/embedded"
)

// runDrillCommand runs a subcommand on a cluster whose only key without a lease is "kept". Only that key may remain.
func runDrillCommand(t *testing.T, cluster *embedded.Cluster, command, report string) {
	t.Helper()
	code, out := execute(t.Context(), "quartet", composeAsk, command, "--endpoints="+cluster.Endpoints()[0])
	if code != 0 || strings.TrimSpace(out) != report {
		t.Fatalf("%s exits with %d, and prints %q, want %q", command, code, out, report)
	}
	left, err := cluster.Client().Get(t.Context(), "", clientv3.WithFromKey())
	if err != nil || left.Count != 1 || string(left.Kvs[0].Key) != "kept" {
		t.Errorf("after %s, the cluster has %v, %v", command, left, err)
	}
	leases, err := cluster.Client().Leases(t.Context())
	if err != nil || len(leases.Leases) > 0 {
		t.Errorf("after %s, the cluster has the leases %v, %v", command, leases, err)
	}
}

func TestDrillRevokesAllLeases(t *testing.T) {
	skipIfShort(t)
	const leases = 3 * revocationsMax
	cluster := embedded.ForTest(t, 1)
	client := cluster.Client()
	_, err := client.Put(t.Context(), "kept", "")
	if err != nil {
		t.Fatal(err)
	}
	for i := range leases {
		lease, err := client.Grant(t.Context(), 3600)
		if err != nil {
			t.Fatal(err)
		}
		_, err = client.Put(t.Context(), fmt.Sprint(i), "", clientv3.WithLease(lease.ID))
		if err != nil {
			t.Fatal(err)
		}
	}
	runDrillCommand(t, cluster, "revoke-leases", fmt.Sprintf("Revoked %d leases.", leases))
}

// A plain compaction at the current revision would not affect a watcher that has seen that revision.
func TestDrillCompactsBeyondACurrentWatcher(t *testing.T) {
	cluster := embedded.ForTest(t, 1)
	put, err := cluster.Client().Put(t.Context(), "kept", "")
	if err != nil {
		t.Fatal(err)
	}
	next := put.Header.Revision + 1
	runDrillCommand(t, cluster, "compact", fmt.Sprintf("Compacted at revision %d.", next+1))
	resumed := <-cluster.Client().Watch(t.Context(), "", clientv3.WithFromKey(), clientv3.WithRev(next))
	if !errors.Is(resumed.Err(), rpctypes.ErrCompacted) {
		t.Errorf("the watch resumes with %v", resumed)
	}
}
