package consensusd

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Register adds the services for gateways, stores, lessors and peers.
func (c *Consensusd) Register(r grpc.ServiceRegistrar) {
	register(c, r, consensuspb.Consensus_ServiceDesc, func(in *instance) *server { return &server{c: in} })
	register(c, r, consensuspb.ReadIndexes_ServiceDesc, func(in *instance) *readIndexes { return &readIndexes{c: in} })
	register(c, r, consensuspb.Members_ServiceDesc, func(in *instance) *members { return &members{c: in} })
	register(c, r, consensuspb.ClientURLs_ServiceDesc, func(in *instance) *clientURLs { return &clientURLs{c: in} })
	register(c, r, consensuspb.Gateways_ServiceDesc, func(in *instance) *gateways { return &gateways{c: in} })
	peerpb.RegisterPeerServer(r, &peerServer{c: c})
	consensuspb.RegisterRecoveryServer(r, &recoveryServer{c: c})
}

// register adds a service whose calls go to the current instance, and fail with errs.ErrNotReady if there is none.
func register[S any](c *Consensusd, r grpc.ServiceRegistrar, desc grpc.ServiceDesc, serve func(*instance) S) {
	desc.Methods, desc.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
			if in := c.current.Load(); in != nil {
				return m.Handler(serve(in), ctx, decode, intercept)
			}
			return nil, errs.ErrNotReady
		}
	}
	for i, s := range desc.Streams {
		desc.Streams[i].Handler = func(_ any, stream grpc.ServerStream) error {
			if in := c.current.Load(); in != nil {
				return s.Handler(serve(in), stream)
			}
			// The position of the local store is evidence for the recovery.
			if first := (&consensuspb.DeliverRequest{}); s.StreamName == "Deliver" && stream.RecvMsg(first) == nil && first.Start.GetOwn() {
				c.store.Store(first.Start)
				if c.verdict.Load().Fed(first.Start) {
					return errs.ErrLogMismatch
				}
			}
			return errs.ErrNotReady
		}
	}
	r.RegisterService(&desc, serve(nil))
}

// peerServer implements the Peer service.
type peerServer struct {
	peerpb.UnimplementedPeerServer
	c *Consensusd
}

// Send passes a stream to the current instance. Without one, it remembers the caller, which may be missing
// from the configured members.
func (s *peerServer) Send(stream peerpb.Peer_SendServer) error {
	in := s.c.current.Load()
	if in == nil {
		if batch, _ := stream.Recv(); batch.GetHistory() != 0 && batch.Report.GetSelf() != nil {
			s.c.peers.Learn(batch.Report.Self)
		}
		return status.Error(codes.FailedPrecondition, "the member has no usable Raft log") // this code makes the caller back off
	}
	select {
	case <-in.connected:
		return in.transport.Server().Send(stream)
	case <-in.node.Stopped():
		return errs.ErrStopped
	case <-stream.Context().Done():
		return asStatus(stream.Context().Err())
	}
}

// recoveryServer implements the Recovery service.
type recoveryServer struct {
	consensuspb.UnimplementedRecoveryServer
	c *Consensusd
}

// Inquire implements consensuspb.RecoveryServer.
func (s *recoveryServer) Inquire(context.Context, *consensuspb.InquireRequest) (*consensuspb.InquireResponse, error) {
	return cmp.Or(s.c.inquiry.Load(), &consensuspb.InquireResponse{Process: s.c.process}), nil
}

// Admit implements consensuspb.RecoveryServer.
func (s *recoveryServer) Admit(ctx context.Context, r *consensuspb.AdmitRequest) (*consensuspb.AdmitResponse, error) {
	in := s.c.current.Load()
	if in == nil || !s.c.cfg.SelfHeal {
		return nil, errs.ErrNotLeader
	}
	if err := s.c.peers.CheckCaller(ctx, r); err != nil {
		return nil, err
	}
	return &consensuspb.AdmitResponse{}, asStatus(in.node.Admit(ctx, r))
}
