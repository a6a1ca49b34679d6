package daemons

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// cutOff blocks all calls of a gateway, and waits until the gateway knows no leader.
func (g *gateway) cutOff(t *testing.T) {
	g.calls.block("", errBlocked)
	kv := etcdserverpb.NewKVClient(g.conn(t))
	eventually(t, "the gateway knows no leader", func() bool {
		ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(t.Context()), time.Second)
		defer cancel()
		_, err := kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("k")})
		return status.Convert(err).Message() == "etcdserver: no leader"
	})
}

func TestRetriesOfClientv3OutlastAnOutage(t *testing.T) {
	skipIfShort(t)
	for timeout, outage := range map[time.Duration]time.Duration{
		0:                90 * time.Second,
		5 * time.Second:  3 * time.Second,
		time.Minute:      57 * time.Second,
		10 * time.Minute: 7 * time.Minute,
	} {
		t.Run(fmt.Sprint("timeout ", timeout), func(t *testing.T) {
			t.Parallel()
			inBubble(t, 1, func(t *testing.T, c *testCluster) {
				g := c.gateway(t, nil)
				client := g.client(t)
				lease, err := client.Grant(t.Context(), 3600)
				check(t, err)
				g.cutOff(t)
				time.AfterFunc(outage, g.calls.unblock)
				ctx := within(t, timeout)
				var calls sync.WaitGroup
				for name, call := range map[string]func() error{
					"get":    func() error { return errorOf(client.Get(ctx, "k")) },
					"put":    func() error { return errorOf(client.Put(ctx, "k", "v")) },
					"grant":  func() error { return errorOf(client.Grant(ctx, 60)) },
					"leases": func() error { return errorOf(client.Leases(ctx)) },
					"role":   func() error { return errorOf(client.RoleAdd(ctx, "role")) },
					"renew":  func() error { return errorOf(client.KeepAliveOnce(ctx, lease.ID)) },
				} {
					calls.Go(func() {
						err := call()
						if err != nil {
							t.Errorf("%s: %v", name, err)
						}
					})
				}
				calls.Wait()
				get, err := client.Get(t.Context(), "k")
				check(t, err)
				if get.Count != 1 || get.Kvs[0].Version != 1 {
					t.Errorf("the put was not applied exactly once: %v", get.Kvs)
				}
			})
		})
	}
}

func TestIsolatedEndpointFailsNoRequestOfClientv3(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		gateways := map[string]*gateway{}
		for _, name := range []string{"m0", "m1", "m2"} {
			gateways[name] = c.gateway(t, pinnedTo(name))
		}
		dial := func(ctx context.Context, addr string) (net.Conn, error) { return gateways[addr].dial(ctx, addr) }
		client := newClient(t, dial, "m0", "m1", "m2")
		gateways["m1"].cutOff(t)
		for _, timeout := range []time.Duration{time.Second, 5 * time.Second, time.Minute, 0} {
			// The client picks an endpoint for each attempt, so a put may be refused never, once or several times.
			const refusedOnceMin, refusedOnceMax = 20 * time.Millisecond, 1300 * time.Millisecond
			for puts, refusedOnce := 0, 0; refusedOnce < 5; puts++ {
				if puts == 1000 {
					t.Fatalf("with a timeout of %v, only %d puts were refused within about an election timeout", timeout, refusedOnce)
				}
				began := time.Now()
				check(t, errorOf(client.Put(within(t, timeout), "k", "v")))
				took := time.Since(began)
				if took >= refusedOnceMin && took <= refusedOnceMax {
					refusedOnce++
				}
				time.Sleep(10 * time.Millisecond) // a connection that the gateway has sent away needs time to return
			}
			for range 20 {
				check(t, errorOf(client.Get(within(t, timeout), "k")))
			}
		}
	})
}

// clientv3 repeats a write after DeadlineExceeded, so only a write that is never applied may get that code.
func TestWriteThatWaitedForALeaderIsNotApplied(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		ctx := testContext(t)
		kv := etcdserverpb.NewKVClient(g.conn(t))
		g.cutOff(t)
		var puts sync.WaitGroup
		for range 40 { // more bytes than the gateway admits at a time
			puts.Go(func() {
				_, err := kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, 512<<10)})
				if status.Code(err) != codes.DeadlineExceeded {
					t.Errorf("put without a leader: %v", err)
				}
			})
		}
		puts.Wait()
		g.calls.unblock()
		put, err := kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k"), PrevKv: true})
		check(t, err)
		if put.PrevKv != nil {
			t.Errorf("%d failed puts were applied", put.PrevKv.Version)
		}
	})
}

func TestWaitForAdmissionCountsTowardsTheDelayOfARefusal(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		kv := etcdserverpb.NewKVClient(g.conn(t))
		g.cutOff(t)
		ctx := asClientv3(within(t, 20*time.Second))
		began := time.Now()
		var puts sync.WaitGroup
		for range 40 { // more bytes than the gateway admits at a time
			puts.Go(func() {
				_, err := kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k"), Value: make([]byte, 512<<10)})
				if status.Code(err) != codes.Unavailable {
					t.Errorf("put without a leader: %v", err)
				}
			})
		}
		puts.Wait()
		took := time.Since(began)
		if took > 1500*time.Millisecond {
			t.Errorf("the last refusal came after %v", took)
		}
	})
}
