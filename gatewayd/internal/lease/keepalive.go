package lease

import (
	"context"
	"encoding/binary"
	"errors"
	"io"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/kv"
)

// keepAlivesPerStreamMax bounds the keep-alives of one client stream that wait
// for an answer; beyond it the stream is not read.
const keepAlivesPerStreamMax = 256

// keepAliveBytes is the typical size of a keep-alive request and its response.
const keepAliveBytes = 50

// caller is a client stream's part in the Renewer's work.
type caller struct {
	// room has a token for each keep-alive that the client waits for.
	room chan struct{}
	// answered has room for all of them, so that the Renewer never waits. They
	// come in the order in which they were asked.
	answered chan *renewal
}

// LeaseKeepAlive answers each request, in order, with the lease's TTL, 0 when
// it does not exist. The first one is answered by itself: a client that keeps a
// lease alive once opens a stream for it, which needs no more than that.
func (s *Server) LeaseKeepAlive(stream etcdserverpb.Lease_LeaseKeepAliveServer) error {
	if rpc.RequiresLeader(stream.Context()) { // the interceptor must be able to end it, and cannot end a Recv
		return s.many(stream, nil)
	}
	first, err := stream.Recv()
	if err != nil {
		return errs.Ignore(io.EOF, err)
	}
	if err := s.once(stream, first.ID); err != nil {
		return err
	}
	next, err := stream.Recv()
	if err != nil {
		return errs.Ignore(io.EOF, err)
	}
	return s.many(stream, next)
}

// admitKeepAlive checks a keep-alive, and then counts it, because the check identifies the user.
func (s *Server) admitKeepAlive(ctx context.Context, id int64) error {
	err := s.Quorum.CheckKeepAlive(ctx)
	if err == nil {
		err = s.Authorize(ctx, id, true)
	}
	s.Load.Caller(ctx).Request(nil, nil, keepAliveBytes)
	return err
}

func (s *Server) once(stream etcdserverpb.Lease_LeaseKeepAliveServer, id int64) error {
	ctx := stream.Context()
	err := s.admitKeepAlive(ctx, id)
	if err != nil {
		return err
	}
	r, err := s.Renewer.renewOne(ctx, id, !rpc.Resumes(ctx))
	if err != nil {
		return rpc.ReadError(ctx, err)
	}
	return s.answer(ctx, stream, r)
}

// many serves next, unless it is nil, and all further requests, with several renewals in flight. Shed can end the stream.
func (s *Server) many(stream etcdserverpb.Lease_LeaseKeepAliveServer, next *etcdserverpb.LeaseKeepAliveRequest) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	c := caller{make(chan struct{}, keepAlivesPerStreamMax), make(chan *renewal, keepAlivesPerStreamMax)}
	asked := make(chan error, 1)
	go func() { asked <- s.ask(ctx, stream, c, next) }()
	open := s.streams.add(ctx)
	defer s.streams.remove(open)
	var end error
	for over := false; !over || len(c.room) > 0; {
		select {
		case r := <-c.answered:
			if err := s.answer(ctx, stream, r); err != nil {
				return err
			}
			<-c.room
			s.streams.renewed(open, r.ttl)
		case <-open.moved:
			return errs.ErrConnectionAged
		case end = <-asked:
			if errors.Is(end, rpc.ErrCutOff) { // the earlier requests get no response either
				return end
			}
			over = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return end
}

// ask passes the requests of a stream to the Renewer until the client sends no more. Clients other than clientv3 may
// never open a second stream, so their keep-alives are held even while no lessor runs.
func (s *Server) ask(ctx context.Context, stream etcdserverpb.Lease_LeaseKeepAliveServer, c caller, next *etcdserverpb.LeaseKeepAliveRequest) error {
	for held := !rpc.Resumes(ctx); ; next = nil {
		if next == nil {
			var err error
			if next, err = stream.Recv(); err != nil {
				return errs.Ignore(io.EOF, err)
			}
		}
		err := s.admitKeepAlive(ctx, next.ID)
		if err != nil {
			return err
		}
		select {
		case c.room <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := s.Renewer.renew(ctx, next.ID, held, c.answered); err != nil {
			<-c.room
			return rpc.ReadError(ctx, err)
		}
	}
}

func (s *Server) answer(ctx context.Context, stream etcdserverpb.Lease_LeaseKeepAliveServer, r *renewal) error {
	if r.err != nil {
		return s.lessorError(ctx, r.err)
	}
	const fieldID, fieldTTL = 2, 3 // of LeaseKeepAliveResponse
	body := make([]byte, 0, 2*(1+binary.MaxVarintLen64))
	body = kv.AppendInt(kv.AppendInt(body, fieldID, r.id), fieldTTL, r.ttl)
	return stream.SendMsg(s.Edge.Answer(r.revision, r.term, body))
}
