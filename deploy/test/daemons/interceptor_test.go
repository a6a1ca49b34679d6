package daemons

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

var errBlocked = status.Error(codes.Unavailable, "the test blocks this call")

// interceptor is a dial.Dialer that can block, delay and observe calls. The name of a call is its address followed
// by its full method name.
type interceptor struct {
	next     dial.Dialer
	observer atomic.Pointer[func(message any)]
	// delay postpones each unary call and each response on a stream. The responses of one stream wait one after another.
	delay time.Duration
	// delayed limits the delay to the calls whose name contains it.
	delayed string

	// applying blocks the stores' pipelines until it is closed, as a long command does. It affects only the
	// streams that were opened while it was set.
	applying atomic.Pointer[chan struct{}]

	mu      sync.Mutex
	pattern string
	err     error
	streams []*interceptedStream
}

// matches reports whether the name of a call contains one of the alternatives of pattern, which "|" separates.
func matches(name, pattern string) bool {
	return slices.ContainsFunc(strings.Split(pattern, "|"), func(part string) bool { return strings.Contains(name, part) })
}

// block fails the calls that match pattern, and cancels such streams. It replaces the previous pattern.
func (i *interceptor) block(pattern string, err error) {
	i.mu.Lock()
	i.pattern, i.err = pattern, err
	i.mu.Unlock()
	if err != nil {
		i.interrupt(pattern)
	}
}

// interrupt cancels the streams that match pattern.
func (i *interceptor) interrupt(pattern string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, s := range i.streams {
		if matches(s.name, pattern) {
			s.cancel()
		}
	}
}

func (i *interceptor) unblock() { i.block("", nil) }

// observe passes each unary response and each request on a stream to f. The call waits until f returns.
func (i *interceptor) observe(f func(message any)) { i.observer.Store(&f) }

func (i *interceptor) notify(message any) {
	if f := i.observer.Load(); f != nil {
		(*f)(message)
	}
}

// admit returns the error of a blocked call. Otherwise it records the call's stream, if there is one.
func (i *interceptor) admit(name string, stream ...*interceptedStream) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.err != nil && matches(name, i.pattern) {
		return i.err
	}
	i.streams = append(i.streams, stream...)
	return nil
}

func (i *interceptor) Dial(addr string, class dial.Class) (grpc.ClientConnInterface, error) {
	conn, err := i.next.Dial(addr, class)
	return interceptedConn{i, conn, addr}, err
}

type interceptedConn struct {
	*interceptor
	conn grpc.ClientConnInterface
	addr string
}

func (c interceptedConn) Invoke(ctx context.Context, method string, args, reply any, options ...grpc.CallOption) error {
	if c.delay > 0 && strings.Contains(method, c.delayed) {
		_ = clock.Sleep(ctx, c.delay) // the call returns the context's error
	}
	if err := c.admit(c.addr + method); err != nil {
		return err
	}
	defer c.notify(reply)
	return c.conn.Invoke(ctx, method, args, reply, options...)
}

func (c interceptedConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	s := &interceptedStream{name: c.addr + method, notify: c.notify}
	ctx, s.cancel = context.WithCancel(ctx)
	err := c.admit(s.name, s)
	if err == nil {
		s.ClientStream, err = c.conn.NewStream(ctx, desc, method, options...)
	}
	if method == consensuspb.Consensus_Deliver_FullMethodName && c.applying.Load() != nil {
		return &stalledStream{ClientStream: s, ctx: ctx, applying: &c.applying}, err
	}
	if c.delay > 0 && strings.Contains(method, c.delayed) {
		return delayedStream{s, ctx, c.delay}, err
	}
	return s, err
}

type interceptedStream struct {
	grpc.ClientStream
	name   string
	cancel context.CancelFunc
	notify func(message any)
}

func (s *interceptedStream) SendMsg(m any) error {
	s.notify(m)
	return s.ClientStream.SendMsg(m)
}

type delayedStream struct {
	grpc.ClientStream
	ctx   context.Context
	delay time.Duration
}

// Context hides the context of the in-process stream, which lets responses bypass RecvMsg (receive.Direct).
func (s delayedStream) Context() context.Context { return s.ctx }

func (s delayedStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); err != nil {
		return err
	}
	return status.FromContextError(clock.Sleep(s.ctx, s.delay)).Err()
}

// stalledStream holds back the entries that a store applies. Other Deliver streams pass.
type stalledStream struct {
	grpc.ClientStream
	ctx      context.Context
	applying *atomic.Pointer[chan struct{}]
	own      atomic.Bool
}

// Context is not a receive.Direct, so that every message goes through RecvMsg.
func (s *stalledStream) Context() context.Context { return s.ctx }

func (s *stalledStream) SendMsg(m any) error {
	if m.(*consensuspb.DeliverRequest).GetStart().GetOwn() {
		s.own.Store(true)
	}
	return s.ClientStream.SendMsg(m)
}

func (s *stalledStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if s.own.Load() {
		<-*s.applying.Load()
	}
	return err
}
