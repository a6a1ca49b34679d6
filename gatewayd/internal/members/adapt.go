package members

import (
	"context"
	"net"
	"net/url"
	"slices"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// dialedAddress returns the address that the caller has dialed. The JSON API forwards it in a header of its own.
func dialedAddress(ctx context.Context) string {
	for _, key := range []string{"x-forwarded-host", ":authority"} {
		if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
			return values[0]
		}
	}
	return ""
}

// adaptURLs changes the client URLs of a member list into those that a client can reach, given the host:port that the
// client has dialed. No single URL reaches a container both from its host and from other containers.
//
// If a listed URL has the dialed host, a client that has dialed a loopback address gets the loopback URLs, and any
// other client gets the other URLs. Otherwise the client has come through a forwarded port or a balancer, and gets
// the dialed address instead of each URL. The list stays unchanged if dialed is not a host:port. It also stays unchanged
// for an unusableURL, which some clients send because they name their first endpoint on every connection.
//
// A member without a suitable URL keeps its URLs. A health check of the cluster would otherwise skip that member, and
// Sync could leave a client without endpoints.
func adaptURLs(list []*etcdserverpb.Member, dialed string) {
	host, port, err := net.SplitHostPort(dialed)
	if err != nil || host == "" || port == "" || port == "0" || port == unusablePort {
		return
	}
	local := isLoopback(host)
	listed := slices.ContainsFunc(list, func(m *etcdserverpb.Member) bool {
		return slices.ContainsFunc(m.ClientURLs, func(s string) bool {
			u, err := url.Parse(s)
			return err == nil && (u.Hostname() == host || local && isLoopback(u.Hostname()))
		})
	})
	for _, m := range list {
		var adapted []string
		for _, s := range m.ClientURLs {
			u, err := url.Parse(s)
			if err != nil || u.Scheme != "http" && u.Scheme != "https" || listed && isLoopback(u.Hostname()) != local {
				continue
			}
			if !listed {
				s = u.Scheme + "://" + dialed
			}
			if !slices.Contains(adapted, s) {
				adapted = append(adapted, s)
			}
		}
		if len(adapted) > 0 {
			m.ClientURLs = adapted
		}
	}
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }
