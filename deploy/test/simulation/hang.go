package simulation

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// hang is a fault under which a process keeps its connections alive, but makes no progress with the calls of others.
type hang struct {
	// methods is the prefix of the affected methods.
	methods string
	// callers limits the fault to the calls of these machines, unless it is empty.
	callers machines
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

// hangOutcomes makes every store hide the results of writes from one gateway or from all lessors. Reads still work.
func (n *nemesis) hangOutcomes() func() {
	var stores, lessors machines
	for _, m := range n.currentMembers() {
		stores = append(stores, m.store)
		lessors = append(lessors, m.lessor)
	}
	callers := pick(n.r, lessors, machines{pick(n.r, n.currentMembers()...).gateway})
	return stores.apply(func(m *machine) func() { return n.hangMethods(m, storepb.Store_Outcomes_FullMethodName, callers...) })
}

func (n *nemesis) hangMethods(m *machine, prefix string, callers ...*machine) func() {
	h := &hang{methods: prefix, callers: callers, ended: make(chan struct{})}
	m.hang.Store(h)
	return n.announce("calls of "+h.methods+"* hang", m, func() {
		m.hang.CompareAndSwap(h, nil)
		close(h.ended)
	})
}

// awaitProgress blocks while the method hangs at the machine for this caller, or until the call ends.
func (m *machine) awaitProgress(ctx context.Context, method string) {
	h := m.hang.Load()
	if h == nil || !strings.HasPrefix(method, h.methods) {
		return
	}
	caller, _ := peer.FromContext(ctx)
	host, _, _ := strings.Cut(caller.Addr.String(), ":")
	if len(h.callers) > 0 && !h.callers.has(host) {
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
