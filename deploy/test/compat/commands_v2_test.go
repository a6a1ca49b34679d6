package compat

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// The member of release 0.5.0 would exit at a command of protocol 3.
func TestCommandsOfProtocol3WaitForTheLastMember(t *testing.T) {
	tier.Long.Require(t)
	t.Parallel()
	present := presentProgram(t)
	u := startUpgrade(t, compact, releasedProgram(t, release5))
	client := u.members[0].client
	restart := func(m *member) {
		m.processes[0].stop(t)
		m.processes[0].start(t, present)
		u.load.waitWrites(t, u.cluster, 0, 1, 2)
	}
	overlap := func(ctx context.Context) error {
		_, err := client.Txn(ctx).Then(
			clientv3.OpPut("~deleted", "v"), clientv3.OpDelete("~", clientv3.WithFromKey()), clientv3.OpPut("~kept", "v")).Commit()
		return err
	}
	negative := func(ctx context.Context) error {
		_, err := client.Txn(ctx).Then(clientv3.OpPut("~kept", "v"), clientv3.OpGet("~kept", clientv3.WithRev(-2))).Commit()
		return err
	}
	expect := func(what string, request func(context.Context) error, want error) {
		t.Helper()
		u.eventually(t, what, func(ctx context.Context) error {
			err := request(ctx)
			if errors.Is(err, want) {
				return nil
			}
			return errors.Join(errors.New("unexpected result"), err)
		})
	}

	restart(u.members[0])
	restart(u.members[1])
	u.transferLeadership(t, u.members[0])
	expect("the refusal of overlapping changes", overlap, rpctypes.ErrDuplicateKey)
	expect("the acceptance of a negative revision", negative, nil)
	u.expireTogether(t)
	u.verify(t)

	restart(u.members[2])
	expect("the acceptance of overlapping changes", overlap, nil)
	expect("the refusal of a negative revision", negative, rpctypes.ErrCompacted)
	largest := u.expireTogether(t)
	if largest > 1 {
		t.Errorf("a revision of the expiry has %d keys", largest)
	}
	expect("overlapping changes before a kill", overlap, nil)
	u.load.stop()
	u.kill(t)
	u.start(t, present)
	u.verify(t)
}

// expireTogether lets many leases expire, and returns the most keys that one revision has deleted.
func (u upgrade) expireTogether(t *testing.T) int {
	t.Helper()
	const leases, ttl = 600, 8
	const prefix = "expiring/"
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	client := u.members[0].client
	before, err := client.Get(ctx, prefix)
	must(t, err)
	var grants errgroup.Group
	for i := range leases {
		grants.Go(func() error {
			lease, err := client.Grant(ctx, ttl)
			if err == nil {
				_, err = client.Put(ctx, fmt.Sprint(prefix, i), "", clientv3.WithLease(lease.ID))
			}
			return err
		})
	}
	must(t, grants.Wait())
	keys, deleted := map[int64]int{}, 0
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithRev(before.Header.Revision+1)) {
		for _, e := range response.Events {
			keys[e.Kv.ModRevision]++
			deleted++
		}
		if deleted == leases {
			t.Logf("%d leases have expired in %d revisions", leases, len(keys))
			return slices.Max(slices.Collect(maps.Values(keys)))
		}
	}
	t.Fatalf("%d of %d leases have expired", deleted, leases)
	return 0
}
