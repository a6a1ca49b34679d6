package locks

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// refusingConn records the tokens of each call and stream, and refuses it.
type refusingConn struct{ tokens []string }

func (c *refusingConn) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	md, _ := metadata.FromOutgoingContext(ctx)
	c.tokens = append(c.tokens, strings.Join(md.Get("token"), ","))
	return rpctypes.ErrGRPCPermissionDenied
}

func (c *refusingConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, c.Invoke(ctx, method, nil, nil)
}

func TestEachServiceOfAClientActsForItsCaller(t *testing.T) {
	conn := &refusingConn{}
	d := Deps{Conn: conn, Identity: func(ctx context.Context) (metadata.MD, error) {
		md, _ := metadata.FromIncomingContext(ctx)
		return md, nil
	}}
	for _, user := range []string{"root", "alice"} {
		conn.tokens = nil
		c, err := d.client(metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", user)), make(chan struct{}, 1))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = c.Delete(t.Context(), "key")
		_, _ = c.Revoke(t.Context(), 1)
		<-c.Watch(t.Context(), "key")
		_ = c.Close()
		if !slices.Equal(conn.tokens, []string{user, user, user}) {
			t.Errorf("the calls of %s have the tokens %q", user, conn.tokens)
		}
	}
}

func TestRefusedCallerReachesNoKey(t *testing.T) {
	conn := &refusingConn{}
	refusal := errors.New("unknown user")
	l := lock{d: Deps{Conn: conn, Identity: func(context.Context) (metadata.MD, error) { return nil, refusal }}}
	_, err := l.Unlock(t.Context(), &v3lockpb.UnlockRequest{Key: []byte("key")})
	if !errors.Is(err, refusal) || len(conn.tokens) > 0 {
		t.Errorf("got %v after %d calls", err, len(conn.tokens))
	}
}

// countingStream counts the messages that are received from it.
type countingStream struct {
	grpc.ClientStream
	received atomic.Int64
}

func (s *countingStream) RecvMsg(any) error {
	s.received.Add(1)
	return nil
}

// stoppedClient reads a response when read is closed.
type stoppedClient struct {
	v3electionpb.Election_ObserveServer
	read chan struct{}
}

func (c stoppedClient) Send(*v3electionpb.LeaderResponse) error {
	<-c.read
	return nil
}

func TestStoppedObserverReceivesNoEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := stoppedClient{read: make(chan struct{})}
		events := &countingStream{}
		o := observer{client, make(chan struct{}, 1), func() error { return nil }}
		go o.Send(nil)
		synctest.Wait()
		go pacedStream{events, o.sending}.RecvMsg(nil)
		synctest.Wait()
		stopped := events.received.Load()
		close(client.read)
		synctest.Wait()
		if stopped != 0 || events.received.Load() != 1 {
			t.Errorf("%d events were received before the client read, and %d in all", stopped, events.received.Load())
		}
	})
}
