package daemons

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

func TestWithoutALeader(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, func(c *gatewayd.Config) { c.RequestTimeout = 20 * time.Second }) // outlasts several split votes
		conn, ctx, key := g.conn(t), testContext(t), []byte("k")
		kv := etcdserverpb.NewKVClient(conn)
		health, err := healthpb.NewHealthClient(conn).Watch(ctx, &healthpb.HealthCheckRequest{})
		check(t, err)
		awaitHealth := func(want healthpb.HealthCheckResponse_ServingStatus) {
			t.Helper()
			for resp, err := health.Recv(); resp.GetStatus() != want; resp, err = health.Recv() {
				check(t, err)
			}
		}
		awaitHealth(healthpb.HealthCheckResponse_SERVING)
		watch := openWatch(t, clientv3.WithRequireLeader(ctx), conn, 0)

		c.calls.block(peerpb.Peer_Send_FullMethodName, errBlocked)
		awaitHealth(healthpb.HealthCheckResponse_NOT_SERVING)
		if _, err := watch.Recv(); !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			t.Errorf("watch that requires a leader: %v", err)
		}
		serializable := &etcdserverpb.RangeRequest{Key: key, Serializable: true}
		if _, err := kv.Range(ctx, serializable); err != nil {
			t.Errorf("serializable read: %v", err)
		}
		if _, err := kv.Range(clientv3.WithRequireLeader(ctx), serializable); !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			t.Errorf("read that requires a leader: %v", err)
		}
		if _, err := kv.Range(ctx, &etcdserverpb.RangeRequest{Key: key}); !errors.Is(err, rpctypes.ErrGRPCTimeout) {
			t.Errorf("linearizable read: %v", err)
		}
		_, err = kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("other")})
		if status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("put: %v", err)
		}
		s, err := etcdserverpb.NewMaintenanceClient(conn).Status(ctx, &etcdserverpb.StatusRequest{})
		if err != nil || s.Leader != 0 || !slices.Equal(s.Errors, []string{"etcdserver: no leader"}) {
			t.Fatalf("status: %v, %v", s, err)
		}

		time.AfterFunc(100*time.Millisecond, c.calls.unblock)
		put, err := kv.Put(ctx, &etcdserverpb.PutRequest{Key: key})
		if err != nil || put.Header.RaftTerm <= s.RaftTerm {
			t.Fatalf("put that waits for the election after term %d: %v, %v", s.RaftTerm, put, err)
		}
		awaitHealth(healthpb.HealthCheckResponse_SERVING)
		if get, err := kv.Range(ctx, &etcdserverpb.RangeRequest{Key: key}); get.GetCount() != 1 || get.Kvs[0].Version != 1 {
			t.Errorf("the put was not applied exactly once: %v, %v", get, err)
		}
	})
}

func TestCutOffGatewaySendsClientsAway(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		const cutOff = "there is no connection available"
		ctx, gateways := testContext(t), map[string]*gateway{"cut": c.gateway(t, pinnedTo("m0")), "healthy": c.gateway(t, pinnedTo("m1"))}
		both := newClient(t, func(ctx context.Context, addr string) (net.Conn, error) { return gateways[addr].dial(ctx, addr) }, "cut", "healthy")
		eventually(t, "the client uses the first gateway", func() bool { return boundMember(t, both) == c.members[0].id })
		var dials atomic.Int64
		conn := newConn(t, func(ctx context.Context, addr string) (net.Conn, error) {
			dials.Add(1)
			return gateways["cut"].dial(ctx, addr)
		})
		watch := openWatch(t, ctx, conn, 0)

		gateways["cut"].calls.block("", errBlocked)
		eventually(t, "the gateway refuses reads and the client reconnects", func() bool {
			try, cancel := context.WithTimeout(asClientv3(ctx), 100*time.Millisecond)
			defer cancel()
			_, err := etcdserverpb.NewKVClient(conn).Range(try, &etcdserverpb.RangeRequest{Key: []byte("k")})
			return status.Convert(err).Message() == cutOff && dials.Load() > 1
		})
		check(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CancelRequest{CancelRequest: &etcdserverpb.WatchCancelRequest{}}}))
		if resp, err := watch.Recv(); !resp.GetCanceled() {
			t.Errorf("watch on the old connection: %v, %v", resp, err)
		}
		_, err := etcdserverpb.NewClusterClient(conn).MemberRemove(asClientv3(ctx), &etcdserverpb.MemberRemoveRequest{ID: 3})
		if status.Convert(err).Message() != cutOff {
			t.Errorf("member remove: %v", err)
		}
		stream, err := etcdserverpb.NewLeaseClient(conn).LeaseKeepAlive(asClientv3(ctx))
		check(t, err)
		_ = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: 7}) // Recv reports a failure
		if _, err := stream.Recv(); status.Convert(err).Message() != cutOff {
			t.Errorf("keep-alive: %v", err)
		}
		for range 50 {
			_, err := both.Put(ctx, "k", "")
			check(t, err)
		}
	})
}

func TestHistoryIsReadAtAnotherStore(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g, ctx := c.gateway(t, func(c *gatewayd.Config) { c.Member, c.WatchRingBytesMax = "m0", 1 }), testContext(t)
		current := openWatch(t, ctx, g.conn(t), 0)
		put, err := g.client(t).Put(ctx, "k", "v")
		check(t, err)
		_, err = current.Recv() // the event has passed through the ring
		check(t, err)
		g.calls.block(storeAddress(0)+storepb.Store_History_FullMethodName, errs.ErrNotReady)
		if resp, err := openWatch(t, ctx, g.conn(t), put.Header.Revision).Recv(); len(resp.GetEvents()) != 1 {
			t.Errorf("the watch returned %v, %v", resp, err)
		}
	})
}

// TestClientsSpreadOverANewGateway adds a gateway behind a round-robin load balancer. It runs in real time, so that
// connections reach their maximum age during writes.
func TestClientsSpreadOverANewGateway(t *testing.T) {
	c, ctx := startCluster(t, 1), testContext(t)
	var gateways []*gateway
	for _, name := range []string{"old", "new"} {
		gateways = append(gateways, c.gateway(t, func(c *gatewayd.Config) { c.Name, c.ConnectionAgeMax = name, 300*time.Millisecond }))
	}
	var turn, added atomic.Int64
	clients := make([]*clientv3.Client, 8)
	for i := range clients {
		clients[i] = newClient(t, func(ctx context.Context, addr string) (net.Conn, error) {
			return gateways[turn.Add(1)%(1+added.Load())].dial(ctx, addr)
		}, "balancer")
	}
	events := clients[0].Watch(ctx, "k")
	for moved := 0; moved < len(clients)/2; added.Store(1) {
		moved = 0
		for _, client := range clients {
			var server peer.Peer
			put, err := clientv3.RetryKVClient(client).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")}, grpc.WaitForReady(true), grpc.Peer(&server))
			check(t, err)
			got := <-events
			if len(got.Events) != 1 || got.Events[0].Kv.ModRevision != put.Header.Revision {
				t.Fatalf("the watcher received %+v for revision %d", got, put.Header.Revision)
			}
			if server.Addr.String() == gateways[1].Addrs()[0] {
				moved++
			}
		}
	}
}
