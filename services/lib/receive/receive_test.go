package receive_test

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/receive"
)

type (
	request  = consensuspb.ProposeRequest
	response = consensuspb.ProposeResponse
)

// server runs a test's function as the handler of Propose.
type server struct {
	consensuspb.UnimplementedConsensusServer
	propose func(consensuspb.Consensus_ProposeServer) error
}

func (s server) Propose(stream consensuspb.Consensus_ProposeServer) error { return s.propose(stream) }

type connect func(*testing.T, server) grpc.ClientConnInterface

func inProcess(t *testing.T, s server) grpc.ClientConnInterface {
	local := inproc.NewServer()
	consensuspb.RegisterConsensusServer(local, s)
	t.Cleanup(local.Stop)
	return local.Conn()
}

func overNetwork(t *testing.T, s server) grpc.ClientConnInterface {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	remote, dialer := grpc.NewServer(), dial.NewGRPC()
	consensuspb.RegisterConsensusServer(remote, s)
	go func() { _ = remote.Serve(l) }()
	t.Cleanup(func() { _ = dialer.Close(); remote.Stop() })
	conn, err := dialer.Dial(l.Addr().String(), dial.Control)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func open(ctx context.Context, t *testing.T, c connect, handler func(consensuspb.Consensus_ProposeServer) error) consensuspb.Consensus_ProposeClient {
	t.Helper()
	stream, err := consensuspb.NewConsensusClient(c(t, server{propose: handler})).Propose(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

// echo responds to each request with its epoch, and fails at epoch 0.
func echo(stream consensuspb.Consensus_ProposeServer) error {
	err := receive.Each(stream, func(r *request) error {
		if r.Epoch == 0 {
			return errs.ErrNotLeader
		}
		return stream.Send(&response{Term: r.Epoch})
	})
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func send(stream consensuspb.Consensus_ProposeClient, epochs ...uint64) {
	for _, epoch := range epochs {
		if stream.Send(&request{Epoch: epoch}) != nil {
			return // Each returns the reason
		}
	}
	_ = stream.CloseSend()
}

func TestConformance(t *testing.T) {
	for name, c := range map[string]connect{"inproc": inProcess, "network": overNetwork} {
		t.Run(name+"/order", func(t *testing.T) { testOrder(t, c) })
		t.Run(name+"/failure", func(t *testing.T) { testFailure(t, c) })
		t.Run(name+"/cancel", func(t *testing.T) { testCancel(t, c) })
	}
}

func testOrder(t *testing.T, c connect) {
	epochs := make([]uint64, 5000)
	for i := range epochs {
		epochs[i] = uint64(i + 1)
	}
	stream := open(t.Context(), t, c, echo)
	go send(stream, epochs...)
	var last uint64
	err := receive.Each(stream, func(r *response) error {
		if last++; r.Term != last {
			t.Errorf("message %d arrived in place of %d", r.Term, last)
		}
		return nil
	})
	if !errors.Is(err, io.EOF) || last != uint64(len(epochs)) {
		t.Fatalf("got %d messages and %v, want %d and EOF", last, err, len(epochs))
	}
}

func testFailure(t *testing.T, c connect) {
	stream := open(t.Context(), t, c, echo)
	go send(stream, 1, 2, 0, 3, 4)
	count := 0
	err := receive.Each(stream, func(*response) error { count++; return nil })
	if !errors.Is(err, errs.ErrNotLeader) || count != 2 {
		t.Fatalf("got %d messages and %v, want 2 and the function's error", count, err)
	}
}

func testCancel(t *testing.T, c connect) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream := open(ctx, t, c, echo)
	go func() { _ = stream.Send(&request{Epoch: 1}) }()
	var finished atomic.Bool
	err := receive.Each(stream, func(*response) error {
		cancel()
		for range 100 {
			runtime.Gosched() // an Each that does not wait would return now
		}
		finished.Store(true)
		return nil
	})
	if status.Code(err) != codes.Canceled || !finished.Load() {
		t.Fatalf("got %v with finished=%v, want Canceled after the function has returned", err, finished.Load())
	}
}

func TestIdleReceiverRunsOnTheSendersGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stream := open(t.Context(), t, inProcess, echo)
		var stack string
		go func() {
			_ = receive.Each(stream, func(*response) error {
				buf := make([]byte, 1<<16)
				stack = string(buf[:runtime.Stack(buf, false)])
				return nil
			})
		}()
		synctest.Wait()
		send(stream, 1)
		if !strings.Contains(stack, "receive_test.send(") {
			t.Fatalf("the response was not handled inside Send:\n%s", stack)
		}
	})
}
