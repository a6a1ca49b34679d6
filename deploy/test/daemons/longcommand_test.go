package daemons

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// stallStores makes all stores stop at their next entry, until resume is called.
func (c *testCluster) stallStores(t *testing.T) (resume func()) {
	done := make(chan struct{})
	c.calls.applying.Store(&done)
	resume = sync.OnceFunc(func() { close(done) })
	t.Cleanup(resume)
	return resume
}

// enableAuth adds the users root and alice, who may write the key "alice". It returns their tokens.
func enableAuth(t *testing.T, client *clientv3.Client) (tokens map[string]string) {
	ctx, must := t.Context(), func(err error) { t.Helper(); check(t, err) }
	tokens = map[string]string{"root": "", "alice": ""}
	for name := range tokens {
		must(errorOf(client.RoleAdd(ctx, name)))
		must(errorOf(client.UserAdd(ctx, name, name)))
		must(errorOf(client.UserGrantRole(ctx, name, name)))
		must(errorOf(client.RoleGrantPermission(ctx, name, name, "", clientv3.PermissionType(clientv3.PermReadWrite))))
	}
	must(errorOf(client.AuthEnable(ctx)))
	for name := range tokens {
		r, err := client.Authenticate(ctx, name, name)
		must(err)
		tokens[name] = r.Token
	}
	return tokens
}

func TestKeepAlivesAreServedDuringALongCommand(t *testing.T) {
	const kept, revoked, unknown, ttl = 1, 2, 3, 3
	for _, c := range []struct {
		members int
		auth    bool
	}{{1, false}, {3, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := &testCluster{bubble: true}
				cluster.stallStores(t)() // opens the stores' streams so that they can be stalled later
				cluster.start(t, c.members)
				time.Sleep(3 * time.Second) // simulated; the leader's lessor may have to repeat its claim
				g, ctx := cluster.gateway(t, nil), t.Context()
				if c.auth {
					ctx = metadata.AppendToOutgoingContext(ctx, "token", enableAuth(t, g.client(t))["alice"])
				}
				conn := g.conn(t)
				leases, kv := etcdserverpb.NewLeaseClient(conn), etcdserverpb.NewKVClient(conn)
				check(t, errorOf(leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{ID: kept, TTL: ttl})))
				check(t, errorOf(leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{ID: revoked, TTL: 60})))
				check(t, errorOf(kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("alice"), Lease: revoked})))
				stream, err := leases.LeaseKeepAlive(ctx)
				check(t, err)
				renew := func(id, want int64) {
					t.Helper()
					check(t, stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: id}))
					r, err := stream.Recv()
					if check(t, err); r.TTL != want {
						t.Fatalf("lease %d has TTL %d, want %d", id, r.TTL, want)
					}
				}
				renew(kept, ttl)

				resume := cluster.stallStores(t)
				revocation := make(chan error, 1)
				go func() { revocation <- errorOf(leases.LeaseRevoke(ctx, &etcdserverpb.LeaseRevokeRequest{ID: revoked})) }()
				for range 4 * ttl {
					time.Sleep(time.Second) // simulated
					began := time.Now()
					renew(kept, ttl)
					renew(revoked, 0)
					renew(unknown, 0)
					if took := time.Since(began); took > 400*time.Millisecond {
						t.Fatalf("three keep-alives took %v", took)
					}
				}
				if <-revocation == nil {
					t.Fatal("the revocation did not time out, so the stores were not stalled")
				}
				resume()
				check(t, errorOf(kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("alice"), Lease: kept})))
				renew(kept, ttl)
				renew(revoked, 0)
			})
		})
	}
}
