package inproc

import (
	"context"
	"io"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// pipe is one stream: a lane for each direction, and the handler's result.
type pipe struct {
	ctx      context.Context // the handler's
	up, down lane
	err      error // set before down is closed
}

func newPipe(ctx context.Context) *pipe {
	p := &pipe{ctx: ctx}
	p.up.init(ctx, func() error { return io.EOF })
	p.down.init(ctx, func() error {
		if p.err == nil {
			return io.EOF
		}
		return p.err
	})
	return p
}

// finish records the result of the handler.
func (p *pipe) finish(err error) {
	p.err = err
	p.down.close()
}

// lane carries the messages of one sender to one receiver. It is the context of the receiver's end of the
// stream, and implements receive.Direct.
type lane struct {
	context.Context

	queue chan proto.Message
	// queued counts the messages that the sender has queued and the receiver has not finished. A message may
	// bypass the queue only while there are none.
	queued atomic.Int32

	closeOnce sync.Once
	closed    chan struct{} // the sender sends no more
	closedErr func() error  // what the receiver then gets

	failed chan struct{} // closed when mu.err is set
	// mu is held while the receiver's function runs.
	mu struct {
		sync.Mutex
		handle func(proto.Message) error // nil outside Each
		err    error
	}
}

func (l *lane) init(ctx context.Context, closedErr func() error) {
	l.Context, l.closedErr = ctx, closedErr
	l.queue, l.closed = make(chan proto.Message, streamDepth), make(chan struct{})
}

func (l *lane) close() { l.closeOnce.Do(func() { close(l.closed) }) }

// send runs the receiver's function if the receiver is idle, and otherwise queues the message. It blocks while
// streamDepth messages wait, and returns false if the stream's context ends first.
func (l *lane) send(m proto.Message) bool {
	if l.Err() != nil {
		return false
	}
	if l.queued.Load() == 0 && l.handleIfIdle(m) {
		return true
	}
	l.queued.Add(1)
	select {
	case l.queue <- m:
		return true
	case <-l.Done():
		return false
	}
}

func (l *lane) handleIfIdle(m proto.Message) bool {
	if !l.mu.TryLock() {
		return false
	}
	defer l.mu.Unlock()
	if l.mu.handle == nil {
		return false
	}
	l.handleLocked(m)
	return true
}

func (l *lane) handleLocked(m proto.Message) {
	if l.mu.err != nil {
		return
	}
	if l.mu.err = l.mu.handle(m); l.mu.err != nil {
		close(l.failed)
	}
}

// Each implements receive.Direct.
func (l *lane) Each(handle func(proto.Message) error) error {
	failed := make(chan struct{})
	l.mu.Lock()
	l.mu.handle, l.mu.err, l.failed = handle, nil, failed
	l.mu.Unlock()
	for {
		m, err := l.take(failed)
		l.mu.Lock()
		if m != nil {
			l.handleLocked(m)
			l.queued.Add(-1)
		}
		if l.mu.err != nil {
			err = l.mu.err
		}
		if err != nil {
			l.mu.handle = nil
		}
		l.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// take waits for a queued message. It returns the end of the stream only after all queued messages, and
// returns nothing if interrupt is closed.
func (l *lane) take(interrupt <-chan struct{}) (proto.Message, error) {
	select {
	case m := <-l.queue:
		return m, nil
	case <-interrupt:
		return nil, nil
	case <-l.closed:
	case <-l.Done():
	}
	// The sender queues its last message before it closes the lane, so closed must be read before the queue.
	var end error
	select {
	case <-l.closed:
		end = l.closedErr()
	default:
		end = toStatus(context.Cause(l.Context))
	}
	select {
	case m := <-l.queue:
		return m, nil
	default:
		return nil, end
	}
}

// RecvMsg implements grpc.ClientStream and grpc.ServerStream.
func (l *lane) RecvMsg(m any) error {
	got, err := l.take(nil)
	if err != nil {
		return err
	}
	l.queued.Add(-1)
	return assign(m, got)
}

func asMessage(m any) (proto.Message, error) {
	if message, ok := m.(proto.Message); ok {
		return message, nil
	}
	return nil, status.Errorf(codes.Internal, "inproc: %T is not a protobuf message", m)
}

type clientStream struct{ *pipe }

func (c clientStream) Header() (metadata.MD, error) { return nil, nil }
func (c clientStream) Trailer() metadata.MD         { return nil }
func (c clientStream) Context() context.Context     { return &c.down }
func (c clientStream) RecvMsg(m any) error          { return c.down.RecvMsg(m) }

func (c clientStream) CloseSend() error {
	c.up.close()
	return nil
}

// SendMsg returns io.EOF if the stream has ended. RecvMsg then returns the reason.
func (c clientStream) SendMsg(m any) error {
	message, err := asMessage(m)
	if err != nil {
		return err
	}
	select {
	case <-c.down.closed:
		return io.EOF
	default:
	}
	if !c.up.send(message) {
		return io.EOF
	}
	return nil
}

type serverStream struct{ *pipe }

func (s serverStream) SetHeader(metadata.MD) error  { return nil }
func (s serverStream) SendHeader(metadata.MD) error { return nil }
func (s serverStream) SetTrailer(metadata.MD)       {}
func (s serverStream) Context() context.Context     { return &s.up }
func (s serverStream) RecvMsg(m any) error          { return s.up.RecvMsg(m) }

func (s serverStream) SendMsg(m any) error {
	message, err := asMessage(m)
	if err != nil {
		return err
	}
	if !s.down.send(message) {
		return toStatus(context.Cause(s.ctx))
	}
	return nil
}
