package members

import (
	"context"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
)

// Deps is what the service asks.
type Deps struct {
	Edge      *rpc.Edge
	Directory Directory
	// Self is this gateway, listed even while no store answers.
	Self func() *logpb.Gateway
	// Admin returns why a caller may not change members.
	Admin func(context.Context) error
	// AdaptURLs applies adaptURLs to every member list.
	AdaptURLs bool
}

// Server is the Cluster service.
type Server struct {
	Deps
	etcdserverpb.UnimplementedClusterServer
}

// New returns the service.
func New(d Deps) *Server { return &Server{Deps: d} }

// MemberList lists members in ascending order of ids. Its header carries no
// revision.
func (s *Server) MemberList(ctx context.Context, r *etcdserverpb.MemberListRequest) (*etcdserverpb.MemberListResponse, error) {
	if r.Linearizable {
		header, list, _, err := s.change(ctx, func(ctx context.Context, c consensuspb.MembersClient, _ bool) (*consensuspb.MembersResponse, error) {
			return c.ListMembers(ctx, &consensuspb.ListMembersRequest{})
		})
		if err != nil {
			return nil, err
		}
		return &etcdserverpb.MemberListResponse{Header: header, Members: list}, nil
	}
	limited, cancel := s.Edge.Limit(ctx)
	defer cancel()
	view := s.Directory.View()
	members := make([]*consensuspb.Member, len(view.Members))
	for i, m := range view.Members {
		members[i] = m.Member
	}
	return &etcdserverpb.MemberListResponse{Header: s.Edge.Header(0, uint64(view.Term)), Members: s.list(limited, members)}, nil
}

// list returns the members in etcd's form, with the client URLs for the caller.
func (s *Server) list(ctx context.Context, members []*consensuspb.Member) []*etcdserverpb.Member {
	urls, dependent := s.clientURLs(ctx)
	var list []*etcdserverpb.Member
	for _, m := range members {
		row := &etcdserverpb.Member{ID: m.Id, PeerURLs: m.PeerUrls}
		// A voter that is being added is a learner to raft alone. To clients it has not
		// started.
		if !m.PendingVoter {
			row.Name, row.ClientURLs, row.IsLearner = m.Name, urls[m.Id], m.Learner
		}
		list = append(list, row)
	}
	if s.AdaptURLs {
		adaptURLs(list, dialedAddress(ctx))
	}
	s.revealFailures(ctx, list, dependent)
	return list
}
