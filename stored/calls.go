package stored

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// serve serves a streaming call by the present life, and ends it with that.
func serve[T any](s *Stored, g grpc.ServerStreamingServer[T], call func(*life, grpc.ServerStreamingServer[T]) error) error {
	l, err := s.lifeFor(g.Context())
	if err != nil {
		return err
	}
	ctx, cancel := l.during(g.Context())
	defer cancel()
	return l.ended(call(l, told[T]{g, ctx}))
}

// lifeFor returns the current store instance, unless the caller follows another history.
func (s *Stored) lifeFor(call context.Context) (*life, error) {
	l, err := s.now()
	if err != nil {
		return nil, err
	}
	v, caller := l.state.View(), logid.CallerHistory(call)
	if caller.Differs(v.History) {
		return nil, errs.ErrOtherHistory
	}
	// If only one side has a history ID, the other side may belong to a new bootstrap or a restore.
	// A caller of release 0.1.0 states no epoch, and a store that follows it has applied entries.
	if caller.Epoch != 0 && v.History.Epoch != 0 && caller.ID != v.History.ID && (caller.ID == 0 || v.Log.IsZero() && v.Stamp != 0) {
		return nil, errs.ErrNotReady
	}
	return l, nil
}

// during returns a context that ends with the call's and with the life.
func (l *life) during(call context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(call)
	stop := context.AfterFunc(l.over, cancel)
	return ctx, func() { stop(); cancel() }
}

// ended replaces the error of a call with ErrNotReady if the instance has closed or is about to
// rebuild its index, so that the caller retries.
func (l *life) ended(err error) error {
	if err != nil && (l.over.Err() != nil || errors.Is(l.rows.Err(), rowstore.ErrIndex)) {
		return errs.ErrNotReady
	}
	return err
}

// told is a stream to a caller with another context.
type told[T any] struct {
	grpc.ServerStreamingServer[T]
	ctx context.Context
}

func (t told[T]) Context() context.Context { return t.ctx }

// asked is a stream of reads that are answered only while its context lasts.
type asked struct {
	grpc.BidiStreamingServer[storepb.ReadBatch, storepb.ReadResults]
	ctx context.Context
}

func (a asked) Context() context.Context { return a.ctx }

func (a asked) Recv() (*storepb.ReadBatch, error) {
	batch, err := a.BidiStreamingServer.Recv()
	if err == nil {
		err = a.ctx.Err()
	}
	return batch, err
}
