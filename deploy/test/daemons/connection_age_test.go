package daemons

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/connectivity"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Some clients, such as RabbitMQ's, drop all calls of a connection when they receive a GOAWAY.
func TestOnlyClientv3IsAskedToReconnect(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, ageing)
		var dials atomic.Int64
		client := newClient(t, func(ctx context.Context, addr string) (net.Conn, error) {
			dials.Add(1)
			return g.dial(ctx, addr)
		}, "gateway")
		other := g.conn(t)
		_, err := etcdserverpb.NewKVClient(other).Range(testContext(t), &etcdserverpb.RangeRequest{Key: []byte("k")})
		check(t, err)
		boundMember(t, client)

		ctx, cancel := context.WithTimeout(t.Context(), 2*connectionAge+connectionAge/2)
		defer cancel()
		left := other.WaitForStateChange(ctx, connectivity.Ready)
		if left {
			t.Error("a client other than clientv3 was asked to reconnect")
		}
		<-ctx.Done()
		if dials.Load() != 3 { // its second connection has carried no call
			t.Errorf("clientv3 has connected %d times, want 3", dials.Load())
		}
	})
}
