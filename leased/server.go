package leased

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/leased/internal/lessor"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/trace"
	"github.com/quartet-kv/quartet/services/lib/trust"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// Limits of the service.
const (
	// requestIDsMax bounds the leases of one message.
	requestIDsMax = 65536
	// streamRequestsMax bounds the messages of one stream that wait for an
	// answer; beyond it the stream is not read.
	streamRequestsMax = 64
	// statusIntervalMin limits how often Observe sends.
	statusIntervalMin = 10 * time.Millisecond
)

type server struct {
	leasepb.UnimplementedLessorServer
	leasepb.UnimplementedStatusesServer
	lessor    *lessor.Lessor
	directory *cluster.Directory
	reach     *cluster.Reach
	stalled   func() bool // the Stalled method of the session
	store     string      // the address of the local store
}

// relay returns the lessor of the leading member if the caller has asked for a relay, and otherwise nil.
func (s *server) relay(ctx context.Context) leasepb.LessorClient {
	if cluster.WantsRelay(ctx) {
		if to, err := s.directory.LeaderLessor(); err == nil {
			return to
		}
	}
	return nil
}

// renewing is a message of keep-alives that waits for its answer.
type renewing struct {
	lessor.Pending
	traces [][]byte
	began  time.Time
}

// KeepAlive answers each message by one, in order.
func (s *server) KeepAlive(stream leasepb.Lessor_KeepAliveServer) error {
	if to := s.relay(stream.Context()); to != nil {
		return toStatus(cluster.Relay(stream, to.KeepAlive))
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	asked := make(chan renewing, streamRequestsMax)
	ended := make(chan error, 1)
	go func() {
		defer close(asked)
		ended <- s.receive(ctx, stream, asked)
	}()
	for p := range asked {
		res, err := p.Wait(ctx)
		if err == nil {
			for _, mark := range p.traces {
				trace.Part(mark, "leased", "renew", p.began)
			}
			err = stream.Send(&leasepb.KeepAliveResults{Ttls: res.TTLs, Revision: res.Revision, RaftTerm: uint64(res.Term), Stalled: res.Contested || s.stalled()})
		}
		if err != nil {
			return toStatus(err)
		}
	}
	return toStatus(<-ended)
}

// receive hands the stream's messages to the lessor until there are no more.
func (s *server) receive(ctx context.Context, stream leasepb.Lessor_KeepAliveServer, asked chan<- renewing) error {
	for {
		batch, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		began := time.Now()
		p, err := s.ask(ctx, lessor.Renew, batch.Ids)
		if err != nil {
			return err
		}
		select {
		case asked <- renewing{p, batch.Traces, began}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *server) ask(ctx context.Context, kind lessor.Kind, ids []int64) (lessor.Pending, error) {
	if len(ids) > requestIDsMax {
		return lessor.Pending{}, status.Errorf(codes.InvalidArgument, "%d leases in one message exceed the limit of %d", len(ids), requestIDsMax)
	}
	return s.lessor.Ask(ctx, kind, ids)
}

func (s *server) call(ctx context.Context, kind lessor.Kind, ids []int64) (lessor.Result, error) {
	p, err := s.ask(ctx, kind, ids)
	if err != nil {
		return lessor.Result{}, toStatus(err)
	}
	res, err := p.Wait(ctx)
	return res, toStatus(err)
}

// TimeToLive returns the remaining and the granted time of each lease, after a read index has confirmed them.
func (s *server) TimeToLive(ctx context.Context, r *leasepb.TimeToLiveRequest) (*leasepb.TimeToLiveResponse, error) {
	if to := s.relay(ctx); to != nil {
		return to.TimeToLive(cluster.Relayed(ctx), r)
	}
	res, err := s.call(ctx, lessor.Remaining, r.Ids)
	if err != nil {
		return nil, err
	}
	out := &leasepb.TimeToLiveResponse{Granted: res.TTLs, RemainingMs: make([]int64, len(res.Left)), Revision: res.Revision, RaftTerm: uint64(res.Term)}
	for i, left := range res.Left {
		out.RemainingMs[i] = -1
		if left >= 0 {
			out.RemainingMs[i] = int64(left / time.Millisecond)
		}
	}
	return out, nil
}

// List answers with every lease, the soonest to expire first.
func (s *server) List(ctx context.Context, r *leasepb.ListRequest) (*leasepb.ListResponse, error) {
	if to := s.relay(ctx); to != nil {
		return to.List(cluster.Relayed(ctx), r)
	}
	res, err := s.call(ctx, lessor.All, nil)
	if err != nil {
		return nil, err
	}
	return &leasepb.ListResponse{Ids: res.IDs()}, nil
}

// GetStatus tells whether this lessor is primary.
func (s *server) GetStatus(ctx context.Context, r *leasepb.GetStatusRequest) (*leasepb.Status, error) {
	if to := s.relay(ctx); to != nil {
		return to.GetStatus(cluster.Relayed(ctx), r)
	}
	res, err := s.lessor.Status(ctx)
	if err == nil && r.GetWithCertificates() {
		res.Certificates = trust.Expiries()
		res.Findings = append(trust.Findings(), s.reach.Findings()...)
		res.Release = version.Release
		res.StoreAddress = s.store
	}
	return res, toStatus(err)
}

// Observe implements leasepb.StatusesServer.
func (s *server) Observe(r *leasepb.ObserveRequest, stream leasepb.Statuses_ObserveServer) error {
	ctx, interval := stream.Context(), max(time.Duration(r.IntervalMs)*time.Millisecond, statusIntervalMin)
	next := time.NewTimer(interval)
	defer next.Stop()
	for {
		current, err := s.GetStatus(ctx, &leasepb.GetStatusRequest{})
		if err == nil {
			err = stream.Send(current)
		}
		if err != nil {
			return err
		}
		next.Reset(clock.UntilNext(interval))
		select {
		case <-next.C:
		case <-ctx.Done():
			return toStatus(ctx.Err())
		}
	}
}

// toStatus makes a context's end what it is on the wire.
func toStatus(err error) error {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return status.FromContextError(err).Err()
	}
	return err
}
