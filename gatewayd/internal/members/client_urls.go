package members

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// clientURLs returns the client URLs to list for each member. The fallback gateways of voters give way to the running
// separate gateways of voters. Learners do not count, because clientv3's Sync ignores them.
//
// dependent has the URLs that fail while their member is down: those of the gateway inside the member, and those of
// stopped gateways.
func (s *Server) clientURLs(ctx context.Context) (urls, dependent map[uint64][]string) {
	gateways, view := s.registered(ctx), s.Directory.View()
	hasSeparate := slices.ContainsFunc(gateways, func(g *logpb.Gateway) bool {
		m, exists := view.Member(g.Member)
		return g.Separate && exists && !m.Learner
	})
	urls, dependent = make(map[uint64][]string), make(map[uint64][]string)
	for _, g := range gateways {
		m, _ := view.Member(g.Member)
		if !g.Separate && isCompact(m) {
			dependent[g.Member] = append(dependent[g.Member], g.ClientUrls...)
		}
		givesWay := g.Fallback && hasSeparate && m.Reachable && !m.Learner
		if !givesWay {
			urls[g.Member] = appendNew(urls[g.Member], g.ClientUrls)
		}
	}
	for _, m := range view.Members {
		var stopped []string
		if isCompact(m) && len(dependent[m.Id]) == 0 {
			stopped = slices.Clone(m.ClientUrls)
		}
		for _, announced := range m.Gateways {
			if !slices.ContainsFunc(gateways, func(g *logpb.Gateway) bool { return g.Name == announced.Name }) {
				// A later announcement replaces an earlier one for the same address.
				stopped = append(withoutAddresses(stopped, announced.ClientUrls), announced.ClientUrls...)
			}
		}
		// An address that a running gateway advertises, such as a balancer's, is listed only with that gateway's scheme.
		for _, g := range gateways {
			stopped = withoutAddresses(stopped, g.ClientUrls)
		}
		urls[m.Id] = appendNew(urls[m.Id], stopped)
		dependent[m.Id] = append(dependent[m.Id], stopped...)
	}
	return urls, dependent
}

// withoutAddresses deletes the URLs that have the address of a URL in taken, with any scheme.
func withoutAddresses(urls, taken []string) []string {
	address := func(url string) string { return url[strings.Index(url, ":")+1:] }
	return slices.DeleteFunc(urls, func(u string) bool {
		return slices.ContainsFunc(taken, func(t string) bool { return address(t) == address(u) })
	})
}

// Announce records this gateway's URLs in the membership, where they outlive the gateway. It must be called
// periodically, because it does not retry, and because the leader drops a silent separate gateway.
func (s *Server) Announce(ctx context.Context) {
	self, view := s.Self(), s.Directory.View()
	m, exists := view.Member(self.Member)
	if !exists || len(self.ClientUrls) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	if self.Separate {
		leader, err := s.Directory.Gateways(view.Leader)
		if err == nil {
			gateway := &consensuspb.AnnouncedGateway{Name: self.Name, ClientUrls: self.ClientUrls}
			_, _ = leader.Announce(ctx, &consensuspb.AnnounceGatewayRequest{Member: m.Id, Gateway: gateway})
		}
		return
	}
	leader, err := s.Directory.ClientURLs(view.Leader)
	if err == nil && !slices.Equal(m.ClientUrls, self.ClientUrls) {
		_, _ = leader.Record(ctx, &consensuspb.RecordClientURLsRequest{Id: m.Id, ClientUrls: self.ClientUrls})
	}
}

// registered returns the running gateways in the order of their names. If no store responds, it returns only this gateway.
func (s *Server) registered(ctx context.Context) []*logpb.Gateway {
	self := s.Self()
	gateways := []*logpb.Gateway{self}
	status, _ := StoreStatus(ctx, s.Directory, self.Member)
	for _, g := range status.GetGateways() {
		if g.Name != self.Name {
			gateways = append(gateways, g)
		}
	}
	slices.SortFunc(gateways, func(a, b *logpb.Gateway) int { return cmp.Compare(a.Name, b.Name) })
	return gateways
}

func isCompact(m cluster.Member) bool { return m.GetStoreAddress() == m.GetConsensusAddress() }

// appendNew appends the URLs that list lacks.
func appendNew(list, urls []string) []string {
	for _, u := range urls {
		if !slices.Contains(list, u) {
			list = append(list, u)
		}
	}
	return list
}
