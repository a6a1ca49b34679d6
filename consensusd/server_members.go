package consensusd

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// members is the Members service as gRPC wants it.
type members struct {
	consensuspb.UnimplementedMembersServer
	c *instance
}

func (s *members) response(id uint64, state membership.State, err error) (*consensuspb.MembersResponse, error) {
	if err != nil {
		return nil, asStatus(err)
	}
	st, _ := s.c.node.Observe()
	return &consensuspb.MembersResponse{Members: state.Members, Id: id, Term: st.Term, MembersIndex: state.Index}, nil
}

// ListMembers implements consensuspb.MembersServer.
func (s *members) ListMembers(ctx context.Context, _ *consensuspb.ListMembersRequest) (*consensuspb.MembersResponse, error) {
	state, err := s.c.node.ListMembers(ctx)
	return s.response(0, state, err)
}

// AddMember implements consensuspb.MembersServer.
func (s *members) AddMember(ctx context.Context, r *consensuspb.AddMemberRequest) (*consensuspb.MembersResponse, error) {
	row := &consensuspb.Member{
		Id: membership.AddedID(r.PeerUrls, r.Time), PeerUrls: r.PeerUrls, Learner: r.Learner, AutoPromote: r.AutoPromote,
	}
	addr, err := membership.PeerAddress(row)
	if err != nil {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	row.ConsensusAddress = addr
	state, err := s.c.node.AddMember(ctx, row)
	return s.response(row.Id, state, err)
}

// UpdateMember implements consensuspb.MembersServer.
func (s *members) UpdateMember(ctx context.Context, r *consensuspb.UpdateMemberRequest) (*consensuspb.MembersResponse, error) {
	if _, err := membership.PeerAddress(&consensuspb.Member{PeerUrls: r.PeerUrls}); err != nil {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	state, err := s.c.node.UpdateMember(ctx, r.Id, r.PeerUrls)
	return s.response(r.Id, state, err)
}

// PromoteMember implements consensuspb.MembersServer.
func (s *members) PromoteMember(ctx context.Context, r *consensuspb.PromoteMemberRequest) (*consensuspb.MembersResponse, error) {
	state, err := s.c.node.PromoteMember(ctx, r.Id, r.Again)
	return s.response(r.Id, state, err)
}

// RemoveMember implements consensuspb.MembersServer.
func (s *members) RemoveMember(ctx context.Context, r *consensuspb.RemoveMemberRequest) (*consensuspb.MembersResponse, error) {
	state, err := s.c.node.RemoveMember(ctx, r.Id, r.Again)
	return s.response(r.Id, state, err)
}

// MoveLeader implements consensuspb.MembersServer.
func (s *members) MoveLeader(ctx context.Context, r *consensuspb.MoveLeaderRequest) (*consensuspb.MoveLeaderResponse, error) {
	if err := s.c.node.MoveLeader(ctx, r.Target); err != nil {
		return nil, asStatus(err)
	}
	return &consensuspb.MoveLeaderResponse{}, nil
}

// clientURLs implements the ClientURLs service.
type clientURLs struct {
	consensuspb.UnimplementedClientURLsServer
	c *instance
}

// Record implements consensuspb.ClientURLsServer.
func (s *clientURLs) Record(ctx context.Context, r *consensuspb.RecordClientURLsRequest) (*consensuspb.RecordClientURLsResponse, error) {
	return &consensuspb.RecordClientURLsResponse{}, asStatus(s.c.node.RecordClientURLs(ctx, r.Id, r.ClientUrls))
}

// gateways implements the Gateways service.
type gateways struct {
	consensuspb.UnimplementedGatewaysServer
	c *instance
}

// Announce implements consensuspb.GatewaysServer.
func (s *gateways) Announce(ctx context.Context, r *consensuspb.AnnounceGatewayRequest) (*consensuspb.AnnounceGatewayResponse, error) {
	return &consensuspb.AnnounceGatewayResponse{}, asStatus(s.c.node.AnnounceGateway(ctx, r.Member, r.Gateway))
}
