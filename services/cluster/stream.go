package cluster

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// streamSilenceMax is how long a store may send nothing in the middle of a stream. A store with regular heartbeats is
// left after that time only if the stream reports its progress. Its disk may have stopped.
const streamSilenceMax = 20 * Patience

// Stream is the response of one store to a streaming call. Only one goroutine may use it.
type Stream[M any] struct {
	directory *Directory
	member    uint64
	long      bool
	retained  bool
	stream    grpc.ServerStreamingClient[M]
	first     *M
	ctx       context.Context
	leave     context.CancelCauseFunc
}

// OpenStream opens a stream on the bulk connection of a store. It chooses the store with Ask, and the first message is
// the answer. The stream ends with ctx, which the caller must cancel.
func OpenStream[M any](ctx context.Context, d *Directory, r Request,
	open func(context.Context, storepb.StoreClient) (grpc.ServerStreamingClient[M], error),
) (*Stream[M], error) {
	r.Stream = true
	return Ask(ctx, d, r, func(ctx context.Context, member uint64) (*Stream[M], error) {
		client, err := d.StoreBulk(member)
		if err != nil {
			return nil, err
		}
		s := &Stream[M]{directory: d, member: member, long: r.Long, retained: r.Retained}
		s.ctx, s.leave = context.WithCancelCause(ctx)
		if s.stream, err = open(s.ctx, client); err == nil {
			s.first, err = s.stream.Recv()
		}
		return s, err
	})
}

// Recv returns the next message. Another store cannot continue a stream, so Recv waits for as long as the store may still
// answer. It fails with errs.ErrNotReady if the store is ejected and has sent nothing for Patience. If all stores have
// recently been unhealthy, a restart would fare no better, so Recv waits for streamSilenceMax instead. A Retained read has
// the longer limits retainedWaitMax and retainedEjectionMax.
func (s *Stream[M]) Recv() (*M, error) {
	if m := s.first; m != nil {
		s.first = nil
		return m, nil
	}
	received := make(chan struct{})
	defer close(received)
	defer time.AfterFunc(Patience, func() { s.watch(received) }).Stop()
	m, err := s.stream.Recv()
	if err == nil || errors.Is(err, io.EOF) {
		return m, err
	}
	if s.ctx.Err() == nil && Failed(err) {
		s.directory.penalties.Add(Stored, s.member)
	}
	return nil, cmp.Or(context.Cause(s.ctx), err)
}

// watch runs while a message is late. It ends the stream if the store is stuck, and returns when received is closed.
func (s *Stream[M]) watch(received <-chan struct{}) {
	silenceMax := streamSilenceMax
	if s.retained {
		silenceMax = retainedWaitMax
	}
	d, limit, overdue := s.directory, time.After(silenceMax-Patience), false
	var ejection ejectionTimer
	for {
		changed := d.Changed()
		v := d.View()
		if v.StoreEjected(s.member) && (overdue || !s.retained && d.hasSteadyStore()) || overdue && !s.long && len(v.Stores(0)) > 1 {
			d.penalties.Add(Stored, s.member)
			s.leave(errs.ErrNotReady)
			return
		}
		ejection.update(s.retained && v.StoreEjected(s.member))
		select {
		case <-received:
			return
		case <-changed:
		case <-ejection.expired:
			overdue = true
		case <-limit:
			overdue = true
		}
	}
}
