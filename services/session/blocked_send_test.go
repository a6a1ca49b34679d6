package session_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/session"
)

// Within one process, Send runs the leader's Raft code, which may wait for a disk whatever the context says.
func TestBlockedSendDoesNotDelayFailover(t *testing.T) {
	for name, callerSends := range map[string]bool{"the caller sends": true, "the sender sends": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, disk := newMemory(t, 3), newPause()
				m.configure = func(c *cluster.Config) { c.Dialer = pausingDialer{c.Dialer, disk} }
				s, _ := start(t, m, session.Config{})
				synctest.Wait()
				if callerSends { // a caller sends only after a lone command has completed
					if err := put(timeout(t), s, "before"); err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
				}
				disk.armed.Store(true)
				blocked := make(chan error, 1)
				go func() { blocked <- put(timeout(t), s, "blocked") }()
				synctest.Wait()

				m.elect(2, 0)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				if err := put(ctx, s, "after"); err != nil {
					t.Errorf("a put after the election failed: %v", err)
				}
				close(disk.release)
				if err := <-blocked; err != nil {
					t.Errorf("the blocked put failed: %v", err)
				}
			})
		})
	}
}

// pausingDialer calls pause.wait inside each Send of a proposal.
type pausingDialer struct {
	dial.Dialer
	pause *pause
}

func (d pausingDialer) Dial(addr string, class dial.Class) (grpc.ClientConnInterface, error) {
	conn, err := d.Dialer.Dial(addr, class)
	return pausingConn{conn, d.pause}, err
}

type pausingConn struct {
	grpc.ClientConnInterface
	pause *pause
}

func (c pausingConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	if err != nil || method != consensuspb.Consensus_Propose_FullMethodName {
		return stream, err
	}
	return pausingStream{stream, c.pause}, nil
}

type pausingStream struct {
	grpc.ClientStream
	pause *pause
}

func (s pausingStream) SendMsg(msg any) error {
	s.pause.wait()
	return s.ClientStream.SendMsg(msg)
}
