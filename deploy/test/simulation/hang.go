package simulation

import (
	"context"
	"strings"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// hang is a fault under which a process keeps its connections alive, but makes no progress with the calls of others.
type hang struct {
	// methods is the prefix of the affected methods.
	methods string
	ended   chan struct{}
}

// storeMethods are the methods that can hang by themselves, because every other store offers the same.
var storeMethods = []string{
	storepb.Store_Export_FullMethodName, storepb.Store_Export_FullMethodName, storepb.Store_Read_FullMethodName,
	storepb.Store_Outcomes_FullMethodName, storepb.Store_History_FullMethodName, storepb.Store_Follow_FullMethodName,
	storepb.Store_GetStatus_FullMethodName,
}

// hangCalls makes all calls to m hang, or the calls of one method of its store.
func (n *nemesis) hangCalls(m *machine) func() {
	if m == m.store && n.r.IntN(3) > 0 {
		return n.hangMethods(m, pick(n.r, storeMethods...))
	}
	return n.hangAllCalls(m)
}

func (n *nemesis) hangAllCalls(m *machine) func() { return n.hangMethods(m, "/") }

func (n *nemesis) hangMethods(m *machine, prefix string) func() {
	h := &hang{methods: prefix, ended: make(chan struct{})}
	m.hang.Store(h)
	return n.announce("calls of "+h.methods+"* hang", m, func() {
		m.hang.CompareAndSwap(h, nil)
		close(h.ended)
	})
}

// awaitProgress blocks while the method hangs at the machine, or until the call ends.
func (m *machine) awaitProgress(ctx context.Context, method string) {
	h := m.hang.Load()
	if h == nil || !strings.HasPrefix(method, h.methods) {
		return
	}
	select {
	case <-h.ended:
	case <-ctx.Done():
	}
}

// hangOptions make a server subject to the machine's hangs.
func (m *machine) hangOptions() []grpc.ServerOption {
	unary := func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		m.awaitProgress(ctx, info.FullMethod)
		return handle(ctx, request)
	}
	stream := func(server any, s grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		return handle(server, hangingStream{s, m, info.FullMethod})
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(stream)}
}

type hangingStream struct {
	grpc.ServerStream
	machine *machine
	method  string
}

func (s hangingStream) SendMsg(m any) error {
	s.machine.awaitProgress(s.Context(), s.method)
	return s.ServerStream.SendMsg(m)
}

func (s hangingStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	s.machine.awaitProgress(s.Context(), s.method)
	return err
}
