package members

import (
	"context"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// unusablePort is reserved for tcpmux, an obsolete service. Port 0 would not do, because Python replaces it with the
// scheme's default port. The peer port would lead clients to the consensusd after the member's return.
const unusablePort = "1"

// revealFailures makes a health check of all listed URLs fail for each member that is down, as it does in etcd.
//
// A separate gateway or a balancer works without the member that it is listed with. Its URL must stay in the list, because
// it may be the only one that a client of Sync can use. The member therefore gets an additional URL that accepts no
// connection. Clients skip that URL like the URL of any dead member. A member needs no such URL if it is listed with
// one of its dependent URLs, which fail together with the member.
func (s *Server) revealFailures(ctx context.Context, list []*etcdserverpb.Member, dependent map[uint64][]string) {
	view, scheme := s.Directory.View(), listedScheme(list)
	var probes sync.WaitGroup
	for _, row := range list {
		m, _ := view.Member(row.ID)
		started := m.GetLog() != 0 && row.Name != ""
		revealed := slices.ContainsFunc(row.ClientURLs, func(u string) bool { return slices.Contains(dependent[row.ID], u) })
		if !started || revealed {
			continue
		}
		probes.Go(func() {
			if s.isDown(ctx, m) {
				row.ClientURLs = append(slices.Clip(row.ClientURLs), unusableURL(scheme, row.PeerURLs))
			}
		})
	}
	probes.Wait()
}

// isDown reports whether one of a member's daemons does not respond. A store that is behind or under repair responds.
func (s *Server) isDown(ctx context.Context, m cluster.Member) bool {
	if !m.Reachable || isCompact(m) {
		return !m.Reachable
	}
	limited, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	err := errors.Join(s.probeLessor(limited, m.Id), s.probeStore(limited, m.Id))
	return err != nil && ctx.Err() == nil
}

func (s *Server) probeLessor(ctx context.Context, member uint64) error {
	lessor, err := s.Directory.Lessor(member)
	if err != nil {
		return err
	}
	_, err = lessor.GetStatus(ctx, &leasepb.GetStatusRequest{})
	return err
}

func (s *Server) probeStore(ctx context.Context, member uint64) error {
	store, err := s.Directory.Store(member)
	if err != nil {
		return err
	}
	_, err = store.GetStatus(ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
	return err
}

// unusableURL returns a URL with the member's host and unusablePort.
func unusableURL(scheme string, peerURLs []string) string {
	host := "localhost"
	for _, s := range peerURLs {
		u, err := url.Parse(s)
		if err == nil && strings.HasPrefix(u.Scheme, "http") {
			host = u.Hostname()
			break
		}
	}
	return (&url.URL{Scheme: scheme, Host: net.JoinHostPort(host, unusablePort)}).String()
}

// listedScheme returns https if a listed URL has that scheme, and otherwise http. Some clients refuse a mix of both.
func listedScheme(list []*etcdserverpb.Member) string {
	for _, m := range list {
		if slices.ContainsFunc(m.ClientURLs, func(u string) bool { return strings.HasPrefix(u, "https://") }) {
			return "https"
		}
	}
	return "http"
}
