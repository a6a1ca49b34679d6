package simulation

import (
	"math/rand/v2"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/stored"
)

const (
	kib, mib = 1 << 10, 1 << 20
	// repairsPerDay is high enough never to apply.
	repairsPerDay = 10_000
	// inheritedTxnOps is above the default of --max-txn-ops.
	inheritedTxnOps = 130
	// ampleQuotaFactor turns a low quota into one that no run reaches.
	ampleQuotaFactor = 16 * kib
	// smallDiskBytes is the smallest size of a disk that the daemons believe.
	smallDiskBytes = 16 * mib
)

// theme names actions whose rare interleavings need many attempts.
type theme string

const (
	rollbacks theme = "rollbacks"
	outages   theme = "outages"
	mistakes  theme = "mistakes"
)

// settings are the choices of a seed that hold for a whole run. Small limits make rare paths common.
type settings struct {
	// Extended enables the faults, settings and checks that the fixed seeds omit, because those must never fail by chance.
	Extended bool
	// Theme, unless it is empty, selects the only actions of the operator.
	Theme theme

	Members, Gateways int
	// Split runs each daemon of a member on its own machine. With StoresFailOver, such a store reads the log from other
	// members while its own consensusd is unreachable.
	Split, StoresFailOver bool
	// SparesGateways lets separate gateways and lessors run through a rollback.
	SparesGateways bool
	// Engines has an entry for each machine that can run a member.
	Engines        []string
	SelfHeal, Auth bool
	// InitialKeys gives every gateway --initial-keys.
	InitialKeys bool
	// QuotaBytes, unless it is 0, is the quota of a store during the fault lowerQuota. The quota is ample at other times.
	QuotaBytes int64
	// RefusesStatfs makes the disks refuse to report their space, so that a full disk gives no warning.
	RefusesStatfs bool
	// Bus is true if the separate gateways use a change feed, which disturbs FeedFaults percent of the batches.
	Bus        bool
	FeedFaults int
	// CompressesBus passes the batches of that feed through the compression of NATS. Follow streams always use it.
	CompressesBus bool
	// Latency and SyncTime are the times of a message and of a sync without a fault.
	Latency, SyncTime time.Duration
	// Distant puts the clients next to every machine, while the machines are far apart. The calls are frequent, so
	// several rounds of read indexes are in flight, and a client can learn of a write during a round.
	Distant bool
	// Nemeses is the number of faults that can overlap, beside the operator's.
	Nemeses int
	// ConnectionAge is the age from which a gateway may shed the streams of a connection; 0 is never.
	ConnectionAge time.Duration
	// Crowd is the number of watchers that begin at one gateway, which then has more than its share.
	Crowd int
	// HandoverProgress is --watch-progress-on-handover.
	HandoverProgress bool
	// Inherit raises a limit of the compact members, which the separate gateways must take from them.
	Inherit bool
	// Staleness is how long a separate gateway serves from its cache without the cluster.
	Staleness time.Duration
	// CallPause is the time between two calls of a client, and BallastBytes the size of the largest value.
	CallPause    time.Duration
	BallastBytes int

	LogTailEntries, LogLagBytes, SegmentBytes int64
	SyncInterval                              time.Duration
	MemoryBudget, CacheBytes, ExportRate      int64
	// WatchRingBytes also limits the batches that a store keeps for gateways that connect later.
	WatchRingBytes int
	UnsentBytes    int64
	// UnfinishedBytes is half of a gateway's memory. The gateway raises a small value to its minimum.
	UnfinishedBytes int64
	// Cramped leaves so little memory during the faults that events and large responses get only what they are guaranteed.
	Cramped bool

	// WALDir gives compact members a second directory, which they use as --wal-dir.
	WALDir bool
	// LogDiskBytes, unless it is 0, is the size of the disk of a Raft log that has a disk of its own.
	LogDiskBytes int64
	// LogBytesMax, unless it is 0, is --log-bytes-max. The other limits of the Raft log are then as low as they can be.
	LogBytesMax int64
	Bounds      bounds
}

// bounds replace limits that have no flag (bounds_test.go). A limit keeps its value if its field is 0.
type bounds struct {
	Leaderships, StatedLeaderships, Disputes, PreviewChanges int
	WritebackBytes, CacheCommittedBytes, KeyspaceShareBytes  int64
	TruncateEntries                                          uint64
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// some returns a random part of the choices, which is never empty. A run with few kinds of faults combines them more often.
func some[T any](r *rand.Rand, choices ...T) []T {
	r.Shuffle(len(choices), func(i, j int) { choices[i], choices[j] = choices[j], choices[i] })
	return choices[:1+r.IntN(len(choices))]
}

// chooseSettings draws the settings of a seed.
func chooseSettings(seed uint64) settings {
	r := rand.New(rand.NewPCG(seed, 0))
	s := settings{
		Members: pick(r, 1, 2, 3, 3, 3, 3, 3, 3, 4, 5), Gateways: pick(r, 0, 0, 1, 3), SelfHeal: r.IntN(6) > 0, Nemeses: pick(r, 1, 2, 2, 3, 3),
		Bus: r.IntN(2) == 0, FeedFaults: pick(r, 0, 2, 20), Latency: pick(r, 200*time.Microsecond, 2*time.Millisecond, 20*time.Millisecond),
		SyncTime:       pick(r, 0, time.Millisecond, 10*time.Millisecond, 30*time.Millisecond),
		LogTailEntries: pick[int64](r, 0, 20, 10_000), LogLagBytes: pick[int64](r, 0, 256*kib, 512*mib),
		SegmentBytes: pick[int64](r, 64*kib, mib, 0), SyncInterval: pick(r, 300*time.Millisecond, time.Second, 5*time.Second),
		MemoryBudget: pick[int64](r, 8*mib, 64*mib), WatchRingBytes: pick(r, 4*kib, mib),
		CacheBytes: pick[int64](r, 0, 64*kib, gatewayd.FromBudget, gatewayd.FromBudget), ExportRate: pick[int64](r, mib, 64*mib),
		CallPause: pick(r, 100*time.Millisecond, 400*time.Millisecond, time.Second), BallastBytes: pick(r, 2*kib, 20*kib, 200*kib),
	}
	for range max(s.Members, pick(r, 3, 3, 3, 3, 4, 5)) {
		s.Engines = append(s.Engines, pick(r, stored.EnginePebble, stored.EnginePebble, stored.EngineBadger))
	}
	s.ConnectionAge = pick(r, 0, 3*time.Second, 20*time.Second)
	if s.CacheBytes != 0 {
		s.Staleness = pick(r, 0, 5*time.Second, time.Hour)
	}
	s.UnsentBytes = pick[int64](r, 64*kib, mib, 4*mib, gatewayd.FromBudget)
	s.Crowd, s.HandoverProgress = pick(r, 0, 8), r.IntN(4) == 0
	if seed > fixedSeeds {
		s.extend(r)
	}
	return s
}

// extend draws the settings that the fixed seeds omit. A run with rollbacks or outages has members that can outvote each
// other, and logs that are truncated early.
func (s *settings) extend(r *rand.Rand) {
	s.Extended, s.Theme = true, pick(r, "", rollbacks, outages, mistakes)
	s.Split, s.StoresFailOver = r.IntN(4) > 0, r.IntN(2) == 0
	s.Auth, s.QuotaBytes = r.IntN(3) == 0, pick[int64](r, 0, 0, 64*kib, mib)
	if s.Theme == rollbacks || s.Theme == outages {
		s.Members, s.SelfHeal, s.Nemeses = pick(r, 3, 3, 3, 5), true, pick(r, 0, 1, 1, 2)
		s.LogTailEntries, s.LogLagBytes = pick[int64](r, 0, 20), 0
		s.SyncInterval, s.BallastBytes, s.Crowd = pick(r, 300*time.Millisecond, time.Second), 2*kib, 0
	}
	if s.Theme == outages { // with five members, the failed ones can be in different states
		s.Members = pick(r, 3, 5, 5, 5)
	}
	s.SparesGateways = r.IntN(3) == 0
	s.Inherit = r.IntN(2) == 0
	s.UnfinishedBytes = pick[int64](r, 128*mib, 64*kib)
	s.Distant = r.IntN(4) == 0
	if s.Distant {
		s.Latency, s.CallPause = 20*time.Millisecond, 100*time.Millisecond
	}
	s.RefusesStatfs = r.IntN(6) == 0
	machines := s.Members
	if s.Theme == mistakes {
		s.Members = 3
		s.Nemeses = pick(r, 0, 1, 1, 2)
		s.Split = r.IntN(2) == 0
		machines = s.Members + 1
	}
	for len(s.Engines) < machines {
		s.Engines = append(s.Engines, stored.EnginePebble)
	}
	s.chooseLimits(r)
	s.CompressesBus = r.IntN(2) == 0
	s.Cramped = r.IntN(4) == 0
	s.InitialKeys = r.IntN(3) == 0
}

// chooseLimits draws the disk of the Raft log, its limits and the bounds.
func (s *settings) chooseLimits(r *rand.Rand) {
	s.WALDir = !s.Split && r.IntN(2) == 0
	if (s.Split || s.WALDir) && !s.RefusesStatfs {
		s.LogDiskBytes = pick[int64](r, 0, smallDiskBytes)
	}
	s.LogBytesMax = pick[int64](r, 0, 0, 4*mib)
	// A state transfer starts again if the writes during it outgrow the log's share. That is a stated limit, and no finding.
	slowTransfer := s.ExportRate == mib || (s.SegmentBytes == 64*kib && s.SyncTime >= 30*time.Millisecond)
	if slowTransfer && (s.LogDiskBytes != 0 || s.LogBytesMax != 0) {
		s.BallastBytes = min(s.BallastBytes, 20*kib)
	}
	s.Bounds = bounds{
		Leaderships: pick(r, 0, 4, 8, 16), StatedLeaderships: pick(r, 0, 2), Disputes: pick(r, 0, 1), PreviewChanges: pick(r, 0, 1),
		WritebackBytes: pick[int64](r, 0, 512, 4*kib, 4*kib), CacheCommittedBytes: pick[int64](r, 0, kib), TruncateEntries: pick[uint64](r, 0, 1),
		KeyspaceShareBytes: pick[int64](r, 0, kib, 2*kib, 4*kib),
	}
}

func (s *settings) configureMember(c *assembly.Config) {
	cc, sc := &c.Consensus, &c.Store
	cc.SelfHeal, cc.RepairsPerDay, cc.SegmentBytes, cc.EntryCacheBytes = s.SelfHeal, repairsPerDay, mib, 64*kib
	cc.LogTailEntries, cc.LogLagBytes = s.LogTailEntries, s.LogLagBytes
	if s.LogBytesMax > 0 {
		cc.LogBytesMax = s.LogBytesMax
		cc.LogTailBytes = 64 * kib
		cc.UncommittedBytesMax = mib
		cc.InflightBytesMax = mib
	}
	sc.EngineProfile, sc.RepairsPerDay, sc.ScrubInterval = stored.ProfileSmall, repairsPerDay, 20*time.Second
	sc.SegmentBytes, sc.SyncInterval, sc.MemoryBudget, sc.ExportBytesPerSecond = s.SegmentBytes, s.SyncInterval, s.MemoryBudget, s.ExportRate
	sc.QuotaBytes = s.QuotaBytes * ampleQuotaFactor
	sc.RingBytesKept = s.WatchRingBytes
	s.configureGateway(&c.Gateway)
	c.Gateway.Fallback = s.Gateways > 1
	if s.Inherit {
		c.Gateway.TxnOpsMax = inheritedTxnOps
	}
}

func (s *settings) configureGateway(c *gatewayd.Config) {
	c.MemoryBudget, c.WatchRingBytesMax, c.ConnectionAgeMax = gatewayd.MemoryBudgetMin, s.WatchRingBytes, s.ConnectionAge
	c.UnsentBytesMax, c.WatchProgressOnHandover = s.UnsentBytes, s.HandoverProgress
	c.UnfinishedBytesMax = s.UnfinishedBytes
	c.WarningApplyDuration, c.WarningUnaryDuration = 0, 0
}
