package members

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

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
}

// Server is the Cluster service.
type Server struct {
	Deps
	etcdserverpb.UnimplementedClusterServer

	mu struct {
		sync.Mutex
		last map[uint64][]string // the URLs that each member had when it last had any
	}
}

// New returns the service.
func New(d Deps) *Server { return &Server{Deps: d} }

// Remember looks at the list, so that one that is made later can name a member that has died.
func (s *Server) Remember(ctx context.Context) { s.clientURLs(ctx) }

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

// list is members as clients see them.
func (s *Server) list(ctx context.Context, members []*consensuspb.Member) []*etcdserverpb.Member {
	urls := s.clientURLs(ctx)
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
	return list
}

// clientURLs are the URLs of every gateway, by the member that it speaks for.
func (s *Server) clientURLs(ctx context.Context) map[uint64][]string {
	self := s.Self()
	gateways := []*logpb.Gateway{self}
	if status, err := StoreStatus(ctx, s.Directory, self.Member); err == nil {
		for _, g := range status.Gateways {
			if g.Name != self.Name {
				gateways = append(gateways, g)
			}
		}
	}
	slices.SortFunc(gateways, func(a, b *logpb.Gateway) int { return cmp.Compare(a.Name, b.Name) })
	urls := make(map[uint64][]string)
	for _, g := range gateways {
		for _, u := range g.ClientUrls {
			if !slices.Contains(urls[g.Member], u) {
				urls[g.Member] = append(urls[g.Member], u)
			}
		}
	}
	s.addDead(urls)
	return urls
}

// addDead gives a member that is unreachable and has no gateway the URLs that it had last, as
// etcd lists it. Who checks the health of all that are listed must not find all well.
func (s *Server) addDead(urls map[uint64][]string) {
	living := slices.Concat(slices.Collect(maps.Values(urls))...)
	s.mu.Lock()
	defer s.mu.Unlock()
	last := make(map[uint64][]string)
	for _, m := range s.Directory.View().Members {
		if last[m.Id] = urls[m.Id]; len(urls[m.Id]) > 0 {
			continue
		}
		last[m.Id] = slices.DeleteFunc(slices.Clone(s.mu.last[m.Id]), func(u string) bool { return slices.Contains(living, u) })
		if !m.Reachable {
			urls[m.Id] = last[m.Id]
		}
	}
	s.mu.last = last
}
