package gatewayd_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/dial"
)

// wire is a Dialer that can be cut.
type wire struct {
	dial.Dialer
	once sync.Once
	cut  chan struct{}
}

func (w *wire) Dial(addr string, class dial.Class) (grpc.ClientConnInterface, error) {
	conn, err := w.Dialer.Dial(addr, class)
	return wired{conn, w}, err
}

func (w *wire) Cut() { w.once.Do(func() { close(w.cut) }) }

const cutOff = "there is no connection available"

var errCut = status.Error(codes.Unavailable, "the wire is cut")

type wired struct {
	grpc.ClientConnInterface
	w *wire
}

// until is a context that also ends with the wire.
func (c wired) until(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		select {
		case <-c.w.cut:
		case <-ctx.Done():
		}
	}()
	return ctx
}

func (c wired) isCut() bool {
	select {
	case <-c.w.cut:
		return true
	default:
		return false
	}
}

func (c wired) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if c.isCut() {
		return errCut
	}
	ctx, cancel := context.WithCancel(c.until(ctx))
	defer cancel()
	return c.ClientConnInterface.Invoke(ctx, method, args, reply, opts...)
}

func (c wired) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if c.isCut() {
		return nil, errCut
	}
	return c.ClientConnInterface.NewStream(c.until(ctx), desc, method, opts...)
}

// TestCutOffGatewaySendsClientsAway: no write of a plain client fails, and the
// gateway's own connection is not what it waits for.
func TestCutOffGatewaySendsClientsAway(t *testing.T) {
	w := newWorld(t, 3)
	cord := &wire{Dialer: w.fabric, cut: make(chan struct{})}
	t.Cleanup(cord.Cut)
	quick := func(c *gatewayd.Config) { c.ElectionTimeout = 100 * time.Millisecond }
	one := w.gatewayOn(t, cord, quick)
	two := w.gateway(t, func(c *gatewayd.Config) { quick(c); c.Name = "gateway-2" })
	ctx := soon(t)
	for _, g := range []*gateway{one, two} {
		if err := g.Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	both, err := clientv3.New(clientv3.Config{Endpoints: append(one.Addrs(), two.Addrs()...)})
	if err != nil {
		t.Fatal(err)
	}
	defer both.Close()
	var dialed atomic.Int64
	conn, err := grpc.NewClient("passthrough:///"+one.Addrs()[0], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			dialed.Add(1)
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	alone := etcdserverpb.NewKVClient(conn) // which does not try again by itself
	watch, err := etcdserverpb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	_ = watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte("w")}}}) // Recv tells
	if _, err := watch.Recv(); err != nil {
		t.Fatal(err)
	}

	cord.Cut()
	// The gateway is given its time to notice; until then a call waits as in an
	// election.
	for status.Convert(err).Message() != cutOff || dialed.Load() < 2 {
		try, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		_, err = alone.Range(try, &etcdserverpb.RangeRequest{Key: []byte("k")})
		cancel()
		if ctx.Err() != nil {
			t.Fatalf("the gateway does not notice: %v", err)
		}
	}
	_ = watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CancelRequest{CancelRequest: &etcdserverpb.WatchCancelRequest{}}})
	if resp, err := watch.Recv(); !resp.GetCanceled() {
		t.Errorf("the watch on the connection that was sent away: %v, %v", resp, err)
	}
	checkRefusedAsCutOff(t, conn)
	for range 50 {
		if _, err := both.Put(ctx, "k", ""); err != nil {
			t.Fatal(err)
		}
	}
}

// checkRefusedAsCutOff makes the calls that are no proposal and no read.
func checkRefusedAsCutOff(t *testing.T, conn *grpc.ClientConn) {
	_, removed := etcdserverpb.NewClusterClient(conn).MemberRemove(soon(t), &etcdserverpb.MemberRemoveRequest{ID: 3})
	stream, renewed := etcdserverpb.NewLeaseClient(conn).LeaseKeepAlive(soon(t))
	if renewed == nil {
		_ = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: 7}) // Recv tells
		_, renewed = stream.Recv()
	}
	for name, err := range map[string]error{"member remove": removed, "keep-alive": renewed} {
		if status.Convert(err).Message() != cutOff {
			t.Errorf("%s: %v", name, err)
		}
	}
}
