package allinone

import (
	"cmp"
	"path/filepath"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/stored"
)

// consensusConfig returns the configuration of consensusd without the membership.
func (m *member) consensusConfig() consensusd.Config {
	cc := consensusd.DefaultConfig()
	cc.Name, cc.ClusterToken, cc.DataDir = m.Name, m.Token, m.ConsensusDir()
	cc.HeartbeatInterval, cc.ElectionTimeout = m.Heartbeat, m.Election
	cc.DiskStallMax, cc.LeaderPriority = max(cc.DiskStallMax, m.Election/4), m.LeaderPriority
	cc.LearnersMax, cc.StrictReconfig = m.LearnersMax, m.Strict
	cc.LogTailEntries, cc.LogLagBytes, cc.PromoteLearners = m.TailEntries, m.LogLagBytes, m.PromoteLearners
	cc.SelfHeal, cc.RepairsPerDay, cc.RejoinToken = m.SelfHeal, m.RepairsPerDay, m.RejoinToken
	m.Memory.configureConsensus(&cc, 1)
	return cc
}

func (m *member) storeConfig() stored.Config {
	sc := stored.DefaultConfig()
	sc.Name, sc.DataDir, sc.Engine = m.Name, filepath.Join(m.DataDir, "store"), m.Engine
	sc.MemberConsensus = []string{m.self}
	sc.QuotaBytes, sc.DiskReserveBytes, sc.CompareKeysInterval = m.QuotaBytes, m.DiskReserveBytes, m.CorruptCheck
	sc.ScrubInterval, sc.RepairsPerDay = m.ScrubInterval, m.RepairsPerDay
	sc.ExportBytesPerSecond = cmp.Or(m.ExportBytesPerSecond, sc.ExportBytesPerSecond)
	m.Memory.configureStore(&sc, 1)
	return sc
}

func (m *member) leaseConfig() leased.Config {
	lc := leased.DefaultConfig()
	lc.Consensus, lc.Store, lc.Grace, lc.CheckpointInterval = m.self, m.self, m.Election, m.CheckpointInterval
	lc.AutoCompactionMode, lc.AutoCompactionRetention = m.Compaction, m.Retention
	return lc
}

// gatewayConfig returns the configuration of gatewayd without the addresses of the cluster.
func (m *member) gatewayConfig() gatewayd.Config {
	cfg := m.Gateway
	cfg.Name, cfg.Member, cfg.LearnerWatches = m.Name, m.Name, m.LearnerWatches
	cfg.ConsoleListen, cfg.ConnectionAgeMax = m.ConsoleListen, m.ConnectionAgeMax
	cfg.RootPasswordFile, cfg.AuditLogFile = m.RootPasswordFile, m.AuditLogFile
	m.Memory.configureGateway(&cfg, 1)
	return cfg
}
