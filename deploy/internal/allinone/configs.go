package allinone

import (
	"slices"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/socket"
)

// config completes the daemons' configuration with the values that no single flag sets. The result lacks the Location.
func (m *member) config() assembly.Config {
	c := m.Config.Config
	c.SetDataDir(m.DataDir)
	c.Consensus.Name = m.Name
	c.Consensus.Join = m.Existing || c.Consensus.SelfHeal && m.MustJoin()
	c.Consensus.MembersUnknown = m.DiscoverySkipped()
	for _, row := range m.Members {
		addr := etcdflags.Address(row.PeerURLs[0])
		c.Consensus.Members = append(c.Consensus.Members, consensusd.Member{Name: row.Name, PeerURLs: row.PeerURLs, Consensus: addr, Store: addr, Lease: addr})
	}
	c.Store.RepairsPerDay = c.Consensus.RepairsPerDay
	m.Memory.configureConsensus(&c.Consensus, 1)
	m.Memory.configureStore(&c.Store, 1)
	m.Memory.configureGateway(&c.Gateway, 1)
	if c.Store.RingBytesMax == 0 {
		c.Store.RingBytesKept = memberRingBytes
	}
	if slices.ContainsFunc(m.ListenPeer, m.admitsAnyPeer) {
		c.Settings = map[string]string{consensus.OpenPeerPort: "https in --listen-peer-urls with --peer-cert-file, --peer-trusted-ca-file and --peer-client-cert-auth"}
		if closesPeerPort(m.Config) {
			c.Settings[consensus.ClosesPeerPort] = "true"
		}
	}
	return c
}

// admitsAnyPeer reports whether other machines can use a peer address without a certificate.
func (m *member) admitsAnyPeer(addr string) bool {
	return !socket.IsLocal(addr) && !verifiesPeers(m.Config, addr)
}
