package rpc

import (
	"context"
	"errors"
	"sync"
	"unicode/utf8"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/trace"
)

// Unary is the interceptor for unary calls. It traces, counts, checks and records each call.
func (e *Edge) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	ctx, reported := trace.Request(ctx, info.FullMethod)
	defer func() { reported(err) }()
	done := e.config.Metrics.start(info.FullMethod, kindUnary)
	ctx, record := beginRecord(ctx, info.FullMethod)
	recordRequest(record, req)
	if info.FullMethod == etcdserverpb.Auth_Authenticate_FullMethodName {
		_ = e.outwaitElection(ctx) // checkCall fails if there is still no leader
	}
	ctx, _, err = e.checkCall(ctx, info.FullMethod, kindUnary)
	if err == nil {
		err = e.checkLearner(ctx, info.FullMethod, req)
	} else if errors.Is(err, rpctypes.ErrGRPCTimeout) && Resumes(ctx) {
		err = WriteError(errNotProposed) // the handler has not run, so clientv3 may repeat even a write
	}
	if record.Lap(request.Auth); err == nil {
		resp, err = handler(ctx, req)
	}
	if err == nil {
		recordResponse(record, resp)
	} else if errors.Is(err, ErrCertificateWithdrawn) && Resumes(ctx) {
		err = WriteError(errNotProposed) // the call has not begun, or was a wait for a lock, so clientv3 may repeat it
	}
	e.endRecord(record, err)
	done.endUnary(req, err)
	return resp, err
}

// Stream is the interceptor for streams. A stream's context ends when the gateway stops. If the stream requires a leader, it
// also ends when none is known for too long. The handler must then return, and the client receives the cause.
// A stream that the gateway has handed over counts as successful.
func (e *Edge) Stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	kind := kindServer
	if info.IsClientStream {
		kind = kindBidi
	}
	done := e.config.Metrics.start(info.FullMethod, kind)
	err := e.checkLearner(stream.Context(), info.FullMethod, nil)
	if err == nil {
		err = e.stream(srv, stream, info.FullMethod, done.method, handler)
	}
	if errors.Is(err, errs.ErrConnectionAged) || kind == kindBidi && errors.Is(err, rpctypes.ErrGRPCStopped) && Resumes(stream.Context()) {
		done.end(nil, nil)
	} else {
		done.end(nil, err)
	}
	return err
}

// CountRefusal counts a call that has failed before it has reached an interceptor. It ignores an unknown method, so that
// clients cannot create series.
func (e *Edge) CountRefusal(name string, err error) {
	found, _ := e.config.Metrics.methods.Load(name)
	m, ok := found.(*method)
	if ok {
		m.started.Inc()
		m.handled[status.Code(err)].Inc()
	}
}

// stream checks and serves a stream. Every stream has a Record, but the observers receive only those of ranges.
func (e *Edge) stream(srv any, stream grpc.ServerStream, name string, metrics *method, handler grpc.StreamHandler) (err error) {
	ctx, record := beginRecord(stream.Context(), name)
	if name == etcdserverpb.KV_RangeStream_FullMethodName {
		stream = recordedStream{stream, record}
		defer func() { e.endRecord(record, err) }()
	}
	if err := e.outwaitElection(ctx); err != nil {
		return err
	}
	checked, leaderRequired, err := e.checkCall(ctx, name, "stream")
	if err != nil {
		return err
	}
	return e.untilEnded(checked, leaderRequired, func(ctx context.Context) error { return handler(srv, endedStream{stream, ctx, metrics}) })
}

// UntilStop makes a unary call that may wait for ever, with a context that ends as a stream's
// does when the gateway stops; it then returns ErrGRPCStopped, unless the call has succeeded.
func (e *Edge) UntilStop(ctx context.Context, call func(context.Context) error) error {
	var own error
	err := e.untilEnded(ctx, false, func(ctx context.Context) error { own = call(ctx); return own })
	if own == nil {
		return nil
	}
	return err
}

// untilEnded runs call with a context that ends when the gateway stops, when a required leader is missing, or when the
// client's certificate is withdrawn. It then returns that cause instead of the call's error.
func (e *Edge) untilEnded(ctx context.Context, leaderRequired bool, call func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer e.streams.enter(cancel, leaderRequired)()
	defer context.AfterFunc(listener.Withdrawn(ctx), func() { cancel(ErrCertificateWithdrawn) })()
	err := call(ctx)
	cause := context.Cause(ctx)
	if errors.Is(cause, rpctypes.ErrGRPCNoLeader) || errors.Is(cause, rpctypes.ErrGRPCStopped) || NeedsNewCredentials(cause) {
		return cause
	}
	return err
}

// Stop ends all current and future streams. It also refuses the requests of clientv3 that wait for a leader.
func (e *Edge) Stop() {
	e.streams.end(rpctypes.ErrGRPCStopped, false)
	if e.config.Quorum != nil {
		e.config.Quorum.stop()
	}
}

// checkCall runs the checks that do not depend on the request message: the client's certificate and API
// version, the require-leader metadata, the quorum for methods that bypass the log, and the caller.
func (e *Edge) checkCall(ctx context.Context, method, kind string) (_ context.Context, leaderRequired bool, err error) {
	err = CheckCertificate(ctx)
	if err != nil {
		return ctx, false, err
	}
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)
	if len(v) > 0 && !utf8.ValidString(v[0]) {
		return ctx, false, rpctypes.ErrGRPCInvalidClientAPIVersion
	}
	e.config.Metrics.client(kind, v)
	leaderRequired = RequiresLeader(ctx)
	if leaderRequired && e.leaderless() {
		return ctx, true, rpctypes.ErrGRPCNoLeader
	}
	if q := e.config.Quorum; q != nil {
		err = q.awaitLeaderFor(ctx, method)
		if err != nil {
			return ctx, leaderRequired, err
		}
	}
	if e.CheckCaller != nil {
		ctx, err = e.CheckCaller(ctx, method)
	}
	return ctx, leaderRequired, err
}

// RequiresLeader tells whether the caller would rather fail than wait for a leader.
func RequiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

// FromLearner is the key that the metadata of a learner's answers has.
const FromLearner = "quartet-learner"

// checkLearner applies when the gateway is bound to a learner. It rejects everything except status and health
// requests, serializable ranges, snapshots and, with LearnerWatches, watches. It adds FromLearner to the response.
func (e *Edge) checkLearner(ctx context.Context, method string, req any) error {
	m, ok := e.directory.View().Member(e.Identity().MemberID)
	if !ok || !m.Learner || m.PendingVoter {
		return nil
	}
	_ = grpc.SetHeader(ctx, metadata.Pairs(FromLearner, "true")) // it fails where there is no wire
	switch method {
	case etcdserverpb.Maintenance_Status_FullMethodName, etcdserverpb.Maintenance_Snapshot_FullMethodName,
		gatewaypb.Overview_Get_FullMethodName, healthpb.Health_Check_FullMethodName, healthpb.Health_Watch_FullMethodName:
		return nil
	case etcdserverpb.Watch_Watch_FullMethodName:
		if e.config.LearnerWatches {
			return nil
		}
	}
	if r, ok := req.(*codec.Request[etcdserverpb.RangeRequest, *etcdserverpb.RangeRequest]); ok && r.Msg.Serializable {
		return nil
	}
	return rpctypes.ErrGRPCNotSupportedForLearner
}

// endedStream is a stream whose context the gateway can end. It counts its messages.
type endedStream struct {
	grpc.ServerStream
	ctx     context.Context
	metrics *method
}

func (s endedStream) Context() context.Context { return s.ctx }

func (s endedStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(m)
	s.metrics.countSent(err)
	return err
}

func (s endedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	s.metrics.countReceived(err)
	return err
}

// streams are those under way.
type streams struct {
	mu struct {
		sync.Mutex
		next    uint64
		under   map[uint64]ending
		stopped error
	}
}

type ending struct {
	end            context.CancelCauseFunc
	leaderRequired bool
}

func (s *streams) enter(end context.CancelCauseFunc, leaderRequired bool) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.stopped != nil {
		end(s.mu.stopped)
	}
	if s.mu.under == nil {
		s.mu.under = make(map[uint64]ending)
	}
	id := s.mu.next
	s.mu.next++
	s.mu.under[id] = ending{end, leaderRequired}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.under, id)
	}
}

// end ends those that require a leader, or all of them and for good.
func (s *streams) end(cause error, leaderRequired bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !leaderRequired {
		s.mu.stopped = cause
	}
	for id, e := range s.mu.under {
		if e.leaderRequired || !leaderRequired {
			e.end(cause)
			delete(s.mu.under, id)
		}
	}
}
