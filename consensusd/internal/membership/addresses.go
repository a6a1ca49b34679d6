package membership

import (
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// Colocated reports whether all daemons of a member share one address. They then run in one process,
// behind the member's peer URLs.
func Colocated(m *consensuspb.Member) bool {
	return m.ConsensusAddress != "" && m.StoreAddress == m.ConsensusAddress && m.LeaseAddress == m.ConsensusAddress
}

// WithPeerURLs returns a copy of m with the given peer URLs. The addresses of colocated daemons are
// derived from the URLs, whatever the member's flags say.
func WithPeerURLs(m *consensuspb.Member, urls []string) *consensuspb.Member {
	m = proto.CloneOf(m)
	m.PeerUrls = urls
	if addr, err := PeerAddress(m); err == nil && Colocated(m) {
		m.ConsensusAddress, m.StoreAddress, m.LeaseAddress = addr, addr, addr
	}
	return m
}

// Route returns the route to a member, as seen from the member with the ID local.
func Route(m *consensuspb.Member, local uint64) dial.Route {
	r := dial.Route{Member: m.Id, Local: m.Id == local, URLs: m.PeerUrls}
	peer, _ := PeerAddress(m) // empty if the row has no usable URL
	for _, addr := range []string{peer, m.ConsensusAddress, m.StoreAddress, m.LeaseAddress} {
		switch {
		case addr == "":
		case addr == peer || Colocated(m):
			r.Addresses = append(r.Addresses, addr)
		default:
			r.Separate = append(r.Separate, addr)
		}
	}
	return r
}
