package watch

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/load"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// stream is one client's Watch call.
type stream struct {
	rpc    pb.Watch_WatchServer
	out    *outbox
	call   *flow.Call
	caller load.Caller
	// resumes is true if the client opens another stream when this one ends.
	resumes bool
	// resumesAtProgress is true if the client may then resume a watcher at the revision of a progress response.
	resumesAtProgress bool
	// logsIn is true if the client logs in before it opens a stream.
	logsIn bool
	note   foundNote
	// opened is closed once the hub knows the stream.
	opened chan struct{}

	// The rest belongs to the hub.

	connection *connection
	watchers   map[int64]*watcher
	nextID     int64 // where to look for the next automatic id
	openedAt   dueTime
	createdAt  dueTime // of the newest watcher
	closed     bool
	ending     error // the status with which the stream is being handed over, or nil
	unchecked  int64 // the cost of the responses since the budget was last asked
	// full is true from a refused response until the outbox has drained, and while Shed has paused the stream.
	full, paused bool
	// progressAt is when the periodic progress is due; 0 while no watcher of the
	// stream asked for it.
	progressAt dueTime
	// progressFrom is the revision from which a manual progress request is to
	// be answered; 0 if none waits.
	progressFrom int64
}

// Watch serves a stream until the client, the hub or the stream's context ends it. If the context was canceled with a
// status, the client receives that status.
func (h *Hub) Watch(call pb.Watch_WatchServer) error {
	ctx := call.Context()
	s := &stream{rpc: call, call: flow.CallOf(ctx), caller: h.deps.Load.Caller(ctx), watchers: make(map[int64]*watcher)}
	s.out = newOutbox(h.cfg.OutboxBytesMax, s.call)
	s.opened = make(chan struct{})
	go s.receive(h) // notes the arrival of the first request while the hub is not ready, and ends with the call
	err := h.awaitReady(ctx)
	if err != nil {
		return err
	}
	s.resumes, s.resumesAtProgress = rpc.Resumes(ctx), rpc.ResumesAtProgress(ctx)
	s.logsIn, s.openedAt = rpc.HasToken(ctx) && rpc.LogsInForStreams(ctx), h.deps.Clock.Now()
	if !h.post(request{stream: s, kind: opened}) {
		return rpctypes.ErrGRPCStopped
	}
	stop := context.AfterFunc(ctx, func() {
		switch err := endOf(ctx); {
		case s.resumes && errors.Is(err, rpctypes.ErrGRPCStopped): // Run hands the stream over
		case s.resumes && rpc.NeedsNewCredentials(err):
			h.post(request{stream: s, kind: outdated, denied: err}) // a hub that has stopped has ended the stream
		default:
			s.out.end(err)
		}
	})
	defer stop()
	close(s.opened)
	err = s.send(h)
	h.post(request{stream: s, kind: closed})
	if errors.Is(err, rpc.ErrCutOff) {
		listener.SendAway(ctx, settledAfter)
	}
	return err
}

// awaitReady waits for the first batch of the change feed. It sends clientv3 away after readyWaitMax, because another
// endpoint may be able to serve.
func (h *Hub) awaitReady(ctx context.Context) error {
	var overdue <-chan time.Time
	if rpc.Resumes(ctx) {
		overdue = time.After(readyWaitMax)
	}
	select {
	case <-h.ready:
		return nil
	case <-h.stopping:
		return rpctypes.ErrGRPCStopped
	case <-ctx.Done():
		return endOf(ctx)
	case <-overdue:
		listener.SendAway(ctx, readyWaitMax)
		return rpc.ErrCutOff
	}
}

// active yields the watchers that the client would resume.
func (s *stream) active() iter.Seq[*watcher] {
	return func(yield func(*watcher) bool) {
		for _, w := range s.watchers {
			if w.state != compacted && !yield(w) {
				return
			}
		}
	}
}

// load returns the number of active watchers.
func (s *stream) load() (n int64) {
	for range s.active() {
		n++
	}
	return n
}

// receive passes the client's requests to the hub in order. Each request except a cancel waits for room for its response.
// After a half-close, receive returns and the stream continues.
func (s *stream) receive(h *Hub) {
	for {
		in, err := s.rpc.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return
		case err != nil:
			if ctx := s.rpc.Context(); ctx.Err() != nil {
				err = endOf(ctx)
			}
			s.out.end(err)
			return
		}
		r, ok := s.read(h, in)
		s.caller.Request(r.create.GetKey(), r.create.GetRangeEnd(), proto.Size(in))
		if !ok {
			continue
		}
		// clientv3 reads nothing while it sends its cancels, and the number of watchers limits their responses.
		if (r.kind != canceled && !s.out.waitRoom()) || !h.post(r) {
			return
		}
	}
}

// read turns a message of the client into a request to the hub. It ignores an unknown message, as etcd does. A create
// request may wait for the change feed, the gateway's first revision, its permission and a note, so these steps run outside
// the hub's lock.
func (s *stream) read(h *Hub, in *pb.WatchRequest) (request, bool) {
	arrival := h.latestRevision()
	select {
	case <-s.opened:
	case <-s.rpc.Context().Done():
		return request{}, false
	}
	if create := in.GetCreateRequest(); create != nil {
		r := request{stream: s, kind: created, create: create}
		if create.StartRevision == 0 {
			r.arrival = h.origin(s.rpc.Context(), arrival)
		}
		if len(create.Key) == 0 { // an empty key stands for the lowest key
			create.Key = []byte{0}
		}
		if h.deps.Authorize != nil {
			r.denied = h.deps.Authorize(s.rpc.Context(), create.Key, create.RangeEnd)
		}
		// A refusal would cancel the watcher, which the client can still create on its next stream.
		if reason := cmp.Or(context.Cause(s.rpc.Context()), r.denied); rpc.NeedsNewCredentials(reason) {
			return request{stream: s, kind: outdated, denied: reason}, true
		}
		r.resume = s.resume(h, create, r.denied != nil)
		return r, true
	}
	if cancel := in.GetCancelRequest(); cancel != nil {
		return request{stream: s, kind: canceled, id: cancel.WatchId}, true
	}
	if in.GetProgressRequest() != nil {
		return request{stream: s, kind: progressed}, true
	}
	return request{}, false
}

// latestRevision returns the highest revision that the gateway has returned or that the change feed has delivered.
func (h *Hub) latestRevision() int64 {
	floor := h.deps.Floor()
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(floor, h.current)
}

// origin returns the revision after which a watcher without a start revision begins. arrival is the latest revision at the
// arrival of its request, which may precede the change feed's first batch.
func (h *Hub) origin(ctx context.Context, arrival int64) int64 {
	var first int64
	if h.deps.FirstRevision != nil {
		first = h.deps.FirstRevision(ctx)
	}
	if first == 0 { // the gateway has proposed no client write yet
		return h.latestRevision()
	}
	return max(arrival, first)
}

// send writes the responses of the outbox until the stream ends, and returns the stream's status.
func (s *stream) send(h *Hub) error {
	var taken []response
	var err error
	for {
		if taken, err = s.out.take(taken); err != nil {
			return err
		}
		taken = coalesce(taken)
		for _, r := range taken {
			if err := s.write(h, r); err != nil {
				return s.writeEnd(err)
			}
			h.metrics.pending.Add(-int64(r.events))
			drained, ended := s.out.sent(r)
			if ended {
				break // take has the reason
			}
			if drained {
				h.post(request{stream: s, kind: drainedOutbox}) // a hub that has stopped also ends the outbox
			}
		}
	}
}

// write sends all messages of a response.
func (s *stream) write(h *Hub, r response) error {
	if r.streamed != nil {
		return s.writeStreamed(h, r.streamed)
	}
	if err := s.rpc.SendMsg(r.message); err != nil {
		return err
	}
	for _, m := range r.rest {
		if err := s.rpc.SendMsg(m); err != nil {
			return err
		}
	}
	return nil
}

// writeEnd is what the client is told after a failed write: the reason that the
// stream ended, if that is why.
func (s *stream) writeEnd(err error) error {
	if ctx := s.rpc.Context(); ctx.Err() != nil {
		return endOf(ctx)
	}
	return err
}

// endOf is the status of a stream whose context is done: the one that it was
// cancelled with, or etcd's for a plain cancel.
func endOf(ctx context.Context) error {
	for _, err := range []error{context.Cause(ctx), ctx.Err()} {
		if s, ok := status.FromError(err); ok && s.Code() != codes.OK {
			return err
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return status.FromContextError(ctx.Err()).Err()
	}
	return rpctypes.ErrGRPCWatchCanceled
}
