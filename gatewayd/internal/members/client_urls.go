package members

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// recordedURLsMax limits the URLs that the membership keeps for a member with many gateways.
const recordedURLsMax = 16

// clientURLs returns the client URLs to list for each member. A member that is down keeps its last URLs, as in
// etcd, so that a health check of all listed URLs fails. The fallback gateways of voters give way to the separate
// gateways of voters. Learners do not count, because clientv3's Sync ignores them.
//
// dependent has the URLs that fail while their member is down: those of a compact member's own gateway, and the last
// URLs that no gateway has any more.
func (s *Server) clientURLs(ctx context.Context) (urls, dependent map[uint64][]string) {
	gateways, _ := s.registered(ctx)
	view, inUse := s.Directory.View(), slices.Concat(slices.Collect(maps.Values(urlsOf(gateways)))...)
	own := ownURLs(view, gateways)
	last := s.lastURLs(own)
	if slices.ContainsFunc(gateways, func(g *logpb.Gateway) bool {
		m, exists := view.Member(g.Member)
		return g.Separate && exists && !m.Learner
	}) {
		gateways = slices.DeleteFunc(gateways, func(g *logpb.Gateway) bool {
			m, _ := view.Member(g.Member)
			return g.Fallback && m.Reachable && !m.Learner
		})
	}
	urls, dependent = urlsOf(gateways), make(map[uint64][]string)
	for _, m := range view.Members {
		switch {
		// A compact member is reachable without its gateway only while it starts or stops.
		case len(own[m.Id]) == 0 && (!m.Reachable || isCompact(m)):
			dependent[m.Id] = slices.DeleteFunc(slices.Clone(last[m.Id]), func(u string) bool { return slices.Contains(inUse, u) })
			urls[m.Id] = append(urls[m.Id], dependent[m.Id]...)
		case isCompact(m):
			dependent[m.Id] = own[m.Id]
		}
	}
	return urls, dependent
}

// Remember records client URLs in the membership, where they outlive all gateways. A gateway updates the URLs of
// its own member. For other members it only adds missing URLs, which gateways of release 0.2.0 do not record.
// Remember must be called periodically, because it does not retry.
func (s *Server) Remember(ctx context.Context) {
	gateways, complete := s.registered(ctx)
	view, self := s.Directory.View(), s.Self().Member
	last := s.lastURLs(ownURLs(view, gateways))
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	for _, m := range view.Members {
		urls := last[m.Id][:min(len(last[m.Id]), recordedURLsMax)]
		mayWrite := len(m.ClientUrls) == 0 || m.Id == self && complete
		if !mayWrite || slices.Equal(urls, m.ClientUrls) {
			continue
		}
		if leader, err := s.Directory.ClientURLs(view.Leader); err == nil {
			_, _ = leader.Record(ctx, &consensuspb.RecordClientURLsRequest{Id: m.Id, ClientUrls: urls})
		}
	}
}

// registered returns the registered gateways in the order of their names. If no store responds, complete is false
// and the result has only this gateway.
func (s *Server) registered(ctx context.Context) (gateways []*logpb.Gateway, complete bool) {
	self := s.Self()
	gateways = []*logpb.Gateway{self}
	status, err := StoreStatus(ctx, s.Directory, self.Member)
	for _, g := range status.GetGateways() {
		if g.Name != self.Name {
			gateways = append(gateways, g)
		}
	}
	slices.SortFunc(gateways, func(a, b *logpb.Gateway) int { return cmp.Compare(a.Name, b.Name) })
	return gateways, err == nil
}

func isCompact(m cluster.Member) bool { return m.GetStoreAddress() == m.GetConsensusAddress() }

// ownURLs is like urlsOf, but omits the separate gateways of compact members. They stay healthy when the member fails.
func ownURLs(view cluster.View, gateways []*logpb.Gateway) map[uint64][]string {
	return urlsOf(slices.DeleteFunc(slices.Clone(gateways), func(g *logpb.Gateway) bool {
		m, _ := view.Member(g.Member)
		return g.Separate && isCompact(m)
	}))
}

// urlsOf returns the URLs of the gateways by member.
func urlsOf(gateways []*logpb.Gateway) map[uint64][]string {
	urls := make(map[uint64][]string)
	for _, g := range gateways {
		for _, u := range g.ClientUrls {
			if !slices.Contains(urls[g.Member], u) {
				urls[g.Member] = append(urls[g.Member], u)
			}
		}
	}
	return urls
}

// lastURLs returns the latest known URLs of each member, which the caller must not modify. It also keeps them in
// memory, because a leader of release 0.2.0 records none.
func (s *Server) lastURLs(registered map[uint64][]string) map[uint64][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := make(map[uint64][]string)
	for _, m := range s.Directory.View().Members {
		switch {
		case len(registered[m.Id]) > 0:
			last[m.Id] = registered[m.Id]
		case len(m.ClientUrls) > 0:
			last[m.Id] = m.ClientUrls
		default:
			last[m.Id] = s.mu.last[m.Id]
		}
	}
	s.mu.last = last
	return last
}
