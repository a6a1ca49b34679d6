package session_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/session"
)

// A store's response to the opening is delayed until the epoch has changed. The ID in that
// response belongs to another session in the new epoch.
func TestSessionIDFromAnEarlierEpochIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const id = 1 // the index of the first entry
		m := newMemory(t, 3)
		response := newPause()
		response.armed.Store(true)
		m.intercept(hooks{dial: func() {}, received: func(*storepb.OutcomesRequest) { response.wait() }})
		s, _ := start(t, m, session.Config{})
		synctest.Wait()
		m.rewrite(t, id)
		synctest.Wait()
		close(response.release)
		synctest.Wait()

		if err := put(timeout(t), s, "after"); err != nil {
			t.Error(err)
		}
		m.do(func() {
			if n := m.mu.stores[1].sessions[id].last; n != 0 {
				t.Errorf("another owner's session took %d commands", n)
			}
		})
	})
}

// The epoch changes while the session connects to a store. The store accepts the stream and
// sends the outcomes of the session that has the same ID in the new epoch.
func TestOutcomesFromALaterEpochAreNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory(t, 3)
		connect := newPause()
		var stale atomic.Uint64
		m.intercept(hooks{dial: connect.wait, received: func(req *storepb.OutcomesRequest) {
			if req.Session != 0 && req.Session == stale.Load() {
				t.Error("the session read the outcome stream of another owner's session")
			}
		}})
		s, _ := start(t, m, session.Config{})
		if err := put(timeout(t), s, "before"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		// Only the session dials again at once; the directory sleeps first.
		connect.armed.Store(true)
		m.restartStore(s.Attached(), false)
		synctest.Wait()
		result := make(chan error, 1)
		go func() { result <- put(timeout(t), s, "lost") }()
		synctest.Wait()
		stale.Store(s.ID())
		m.rewrite(t, s.ID())
		synctest.Wait()
		close(connect.release)

		if err := <-result; !errors.Is(err, rpctypes.ErrGRPCTimeout) {
			t.Errorf("a command that is not in the new epoch returned %v, want etcd's timeout", err)
		}
		if err := put(timeout(t), s, "after"); err != nil {
			t.Error(err)
		}
	})
}

// pause blocks the first caller of wait after armed is set, until release is closed.
type pause struct {
	armed   atomic.Bool
	release chan struct{}
}

func newPause() *pause { return &pause{release: make(chan struct{})} }

func (p *pause) wait() {
	if p.armed.Swap(false) {
		<-p.release
	}
}

// hooks are called on the client's goroutines, which they may block.
type hooks struct {
	// dial is called before each dial.
	dial func()
	// received is called after each read from an outcome stream, with the stream's request.
	received func(*storepb.OutcomesRequest)
}

// intercept gives new directories a local member and a dialer that calls h.
func (m *memory) intercept(h hooks) {
	m.configure = func(c *cluster.Config) {
		withLocal(c)
		c.Dialer = hookedDialer{c.Dialer, h}
	}
}

type hookedDialer struct {
	dial.Dialer
	hooks hooks
}

func (d hookedDialer) Dial(addr string, class dial.Class) (grpc.ClientConnInterface, error) {
	d.hooks.dial()
	conn, err := d.Dialer.Dial(addr, class)
	return hookedConn{conn, d.hooks}, err
}

type hookedConn struct {
	grpc.ClientConnInterface
	hooks hooks
}

func (c hookedConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	if err != nil || method != storepb.Store_Outcomes_FullMethodName {
		return stream, err
	}
	return &hookedStream{ClientStream: stream, hooks: c.hooks}, nil
}

type hookedStream struct {
	grpc.ClientStream
	hooks   hooks
	request *storepb.OutcomesRequest
}

func (s *hookedStream) SendMsg(msg any) error {
	s.request, _ = msg.(*storepb.OutcomesRequest)
	return s.ClientStream.SendMsg(msg)
}

func (s *hookedStream) RecvMsg(msg any) error {
	err := s.ClientStream.RecvMsg(msg)
	s.hooks.received(s.request)
	return err
}
