package allinone

import (
	"slices"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/stored"
)

// config returns the configuration of the daemons, which still lacks their Location.
func (m *member) config() assembly.Config {
	c := assembly.DefaultConfig(m.DataDir)
	m.configureConsensus(&c.Consensus)
	m.configureStore(&c.Store)
	c.Lease.Grace, c.Lease.CheckpointInterval = m.Election, m.CheckpointInterval
	c.Lease.AutoCompactionMode, c.Lease.AutoCompactionRetention = m.Compaction, m.Retention
	m.configureGateway(c.Gateway)
	c.Flags = m.Flags
	if slices.ContainsFunc(m.ListenPeer, m.admitsAnyPeer) {
		c.Settings = map[string]string{consensus.OpenPeerPort: "https in --listen-peer-urls with --peer-cert-file, --peer-trusted-ca-file and --peer-client-cert-auth"}
	}
	return c
}

// admitsAnyPeer reports whether other machines can use a peer address without a certificate. Without a key pair,
// --peer-auto-tls applies, which verifies nobody.
func (m *member) admitsAnyPeer(addr string) bool {
	info := m.PeerListenerTLS(addr)
	return !socket.IsLocal(addr) && (info == nil || info.Empty() || (!info.ClientCertAuth && info.TrustedCAFile == ""))
}

func (m *member) configureConsensus(cc *consensusd.Config) {
	cc.Name, cc.ClusterToken = m.Name, m.Token
	cc.HeartbeatInterval, cc.ElectionTimeout = m.Heartbeat, m.Election
	cc.DiskStallMax, cc.LeaderPriority = max(cc.DiskStallMax, m.Election/4), m.LeaderPriority
	cc.LearnersMax, cc.StrictReconfig = m.LearnersMax, m.Strict
	cc.LogTailEntries, cc.LogLagBytes, cc.PromoteLearners = m.TailEntries, m.LogLagBytes, m.PromoteLearners
	cc.SelfHeal, cc.RepairsPerDay, cc.RejoinToken = m.SelfHeal, m.RepairsPerDay, m.RejoinToken
	cc.Join, cc.MembersUnknown = m.Existing || m.SelfHeal && m.MustJoin(), m.DiscoverySkipped()
	for _, row := range m.Members {
		addr := etcdflags.Address(row.PeerURLs[0])
		cc.Members = append(cc.Members, consensusd.Member{Name: row.Name, PeerURLs: row.PeerURLs, Consensus: addr, Store: addr, Lease: addr})
	}
	m.Memory.configureConsensus(cc, 1)
}

func (m *member) configureStore(sc *stored.Config) {
	sc.Engine, sc.EngineOptions = m.Engine, m.EngineOptions
	sc.QuotaBytes, sc.DiskReserveBytes, sc.CompareKeysInterval = m.QuotaBytes, m.DiskReserveBytes, m.CorruptCheck
	sc.ScrubInterval, sc.RepairsPerDay = m.ScrubInterval, m.RepairsPerDay
	sc.ExportBytesPerSecond = m.ExportBytesPerSecond
	m.Memory.configureStore(sc, 1)
	if sc.RingBytesMax == 0 {
		sc.RingBytesKept = memberRingBytes
	}
}

func (m *member) configureGateway(gc *gatewayd.Config) {
	*gc = m.Gateway
	gc.LearnerWatches, gc.ConsoleListen, gc.ConnectionAgeMax = m.LearnerWatches, m.ConsoleListen, m.ConnectionAgeMax
	gc.RootPasswordFile, gc.AuditLogFile, gc.Fallback = m.RootPasswordFile, m.AuditLogFile, m.PreferGateways
	gc.AdaptClientURLs, gc.WatchProgressOnHandover = m.AdaptClientURLs, m.WatchProgressOnHandover
	gc.ConsoleWrites = m.ConsoleWrites
	m.Memory.configureGateway(gc, 1)
}
