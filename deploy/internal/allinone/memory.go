package allinone

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored"
)

const mib = 1 << 20

// memberRingBytes is what a member's store keeps of the batches that its gateways have received.
const memberRingBytes = 512 << 10

// Memory is the memory configuration of a member, or of a cluster on one machine. Sizes are in bytes.
// The zero value selects each daemon's defaults.
type Memory struct {
	// Budget is divided among all daemons; 0 selects their defaults. It is the value of --memory-budget until Apply.
	Budget int64
	// limit is the memory of the process near which its daemons refuse requests, or 0 for no limit. Apply sets it.
	limit int64

	// The other fields set the field of the same name in each daemon's Config. A size of 0 selects a
	// share of Budget.
	EngineProfile                                               string
	KeyspaceBytes, BatchBytesMax, OutcomeBytesMax, RingBytesMax int64 // stored
	CacheBytes, WatchRingBytesMax, UnsentBytesMax               int64 // gatewayd
	EntryCacheBytes, UncommittedBytesMax, InflightBytesMax      int64 // consensusd
}

// MemoryPolicy returns the minimum and the default budget for a number of members and gateways.
func MemoryPolicy(members, gateways int) budget.Policy {
	return budget.Policy{Min: int64(max(members, gateways)) * 128 * mib, Default: int64(members) * 1024 * mib}
}

// sizeFlag is a flag that overrides one share of the budget.
type sizeFlag struct {
	daemon, name string
	bytes        *int64
	usage        string
}

func (m *Memory) sizeFlags() []sizeFlag {
	const share = "; 0 selects a share of --memory-budget"
	return []sizeFlag{
		{daemon.RoleStored, "keyspace-bytes", &m.KeyspaceBytes, "memory for the keys and short values of the current revision; " +
			"unless it is below the default, the keys also borrow from the lookup tables" + share},
		{daemon.RoleStored, "batch-bytes-max", &m.BatchBytesMax, "memory for the store's write buffer" + share},
		{daemon.RoleStored, "outcome-bytes-max", &m.OutcomeBytesMax, "memory for command results (outcomes) that gateways have not acknowledged" + share},
		{daemon.RoleStored, "ring-bytes-max", &m.RingBytesMax, "memory for the store's recent batches of events" + share},
		{daemon.RoleGatewayd, "cache-bytes", &m.CacheBytes, "memory for the gateway's cache of keys; 0 selects no cache in a process with a store, and otherwise a share of --memory-budget"},
		{daemon.RoleGatewayd, "watch-ring-bytes", &m.WatchRingBytesMax, "memory for the gateway's recent events" + share},
		{daemon.RoleGatewayd, "unsent-bytes", &m.UnsentBytesMax, "maximum size of all large responses that clients have not read" + share},
		{daemon.RoleConsensusd, "entry-cache-bytes", &m.EntryCacheBytes, "memory for the newest entries of the Raft log" + share},
		{daemon.RoleConsensusd, "uncommitted-bytes-max", &m.UncommittedBytesMax, "maximum size of the uncommitted entries in the leader's log" + share},
		{daemon.RoleConsensusd, "inflight-bytes-max", &m.InflightBytesMax, "maximum size of the entries that one peer has not acknowledged" + share},
	}
}

// AddFlags adds --memory-budget and the flags that override its shares.
func (m *Memory) AddFlags(fs *pflag.FlagSet) {
	MemoryPolicy(1, 1).AddFlag(fs, &m.Budget)
	fs.StringVar(&m.EngineProfile, "engine-profile", cmp.Or(m.EngineProfile, stored.ProfileDefault), "size of the storage engine's buffers: default or small")
	settings.Caseless.Mark(fs, "engine-profile")
	for _, f := range m.sizeFlags() {
		budget.SizeVar(fs, f.bytes, f.name, f.usage)
	}
}

// Validate reports every invalid override. MemoryPolicy checks the budget.
func (m *Memory) Validate() error {
	var all []error
	if p := m.EngineProfile; p != "" && p != stored.ProfileDefault && p != stored.ProfileSmall {
		all = append(all, fmt.Errorf("--engine-profile=%s: choose default or small", p))
	}
	for _, f := range m.sizeFlags() {
		if *f.bytes != 0 && *f.bytes < mib {
			all = append(all, fmt.Errorf("--%s=%s: the minimum is 1MiB; 0 selects the default", f.name, budget.Format(*f.bytes)))
		}
	}
	return errors.Join(all...)
}

// CheckCache fails if the gateways' caches would leave their clients no room in the gateways' half of the limit.
func (m *Memory) CheckCache(gateways int) error {
	return m.checkCache(budget.Limit(m.Budget) / 2 / int64(gateways))
}

// CheckSeparateCache is CheckCache for daemons that run with DaemonFlags.
func (m *Memory) CheckSeparateCache(gateways int) error {
	if m.Budget == 0 {
		return m.checkCache(budget.Limit(0))
	}
	return m.checkCache(m.separateGatewayPart(gateways))
}

// Apply determines the budget and the limit from the flag and the environment, and sets the soft limit of the Go runtime.
func (m *Memory) Apply(members, gateways int, log *slog.Logger) {
	m.limit = budget.Limit(m.Budget)
	m.Budget = MemoryPolicy(members, gateways).Apply(m.Budget, log)
}

// ApplySeparate is Apply for daemons that run with DaemonFlags. Only the flag sets the limit, because a separate gateway
// reads the container's limit itself.
func (m *Memory) ApplySeparate(members, gateways int, log *slog.Logger) {
	m.limit = m.Budget
	m.Budget = MemoryPolicy(members, gateways).Apply(m.Budget, log)
}

// separateGatewayPart returns the budget of a gateway that has its own process.
func (m *Memory) separateGatewayPart(gateways int) int64 {
	return max(m.Budget/4/int64(gateways), gatewayd.MemoryBudgetMin)
}

func (m *Memory) checkCache(limit int64) error {
	err := gatewayd.CheckCacheBytes(m.CacheBytes, limit)
	if err != nil {
		return fmt.Errorf("--cache-bytes=%s: %w", budget.Format(m.CacheBytes), err)
	}
	return nil
}

// configureStore gives a store its part. The stores of a process get three quarters of the budget.
func (m *Memory) configureStore(c *stored.Config, members int) {
	c.MemoryBudget = m.Budget / 4 * 3 / int64(members)
	c.MemoryLimit = m.limit
	c.EngineProfile = cmp.Or(m.EngineProfile, c.EngineProfile)
	c.KeyspaceBytes, c.BatchBytesMax = m.KeyspaceBytes, int(m.BatchBytesMax)
	c.OutcomeBytesMax, c.RingBytesMax = int(m.OutcomeBytesMax), int(m.RingBytesMax)
}

// configureGateway gives a gateway its part. The gateways of a process get a quarter of the budget, and divide the limits on
// their clients.
func (m *Memory) configureGateway(c *gatewayd.Config, gateways int) {
	if m.Budget != 0 {
		c.MemoryBudget = m.Budget / 4 / int64(gateways)
	}
	if m.limit != 0 {
		c.MemoryLimit = m.limit
		c.UnfinishedBytesMax = cmp.Or(c.UnfinishedBytesMax, m.limit/2/int64(gateways)) // a bulk load may borrow from the store's part
		if c.UnsentBytesMax == gatewayd.FromBudget {
			// Large lists are rare and short-lived, so they may borrow from the garbage collector's headroom.
			c.UnsentBytesMax = m.limit / 6 / int64(gateways)
		}
	}
	c.CacheBytes = m.CacheBytes // none by default, because a store in the same process responds as quickly
	c.WatchRingBytesMax = cmp.Or(int(m.WatchRingBytesMax), c.WatchRingBytesMax)
	c.UnsentBytesMax = cmp.Or(m.UnsentBytesMax, c.UnsentBytesMax)
}

// configureConsensus sizes the buffers of a consensusd. Its entry cache takes the place of the gateway's cache.
func (m *Memory) configureConsensus(c *consensusd.Config, members int) {
	if part := m.Budget / int64(members); part != 0 {
		c.EntryCacheBytes = min(max(part/64, mib), c.EntryCacheBytes)
		c.UncommittedBytesMax = min(max(part/8, mib), c.UncommittedBytesMax)
		c.InflightBytesMax = min(max(part/32, mib), c.InflightBytesMax)
	}
	c.EntryCacheBytes = cmp.Or(m.EntryCacheBytes, c.EntryCacheBytes)
	c.UncommittedBytesMax = cmp.Or(m.UncommittedBytesMax, c.UncommittedBytesMax)
	c.InflightBytesMax = cmp.Or(m.InflightBytesMax, c.InflightBytesMax)
}

// DaemonFlags returns the flags for daemons that run as separate processes, by the daemon's name.
// The stores get half of the budget and the gateways a quarter. The rest is for consensusd, leased and NATS.
// Without a limit, a gateway gets only the size of its cache, because --memory-budget would let it refuse clients.
func (m *Memory) DaemonFlags(members, gateways int) map[string][]string {
	flags := map[string][]string{}
	add := func(daemon, name, value string) { flags[daemon] = append(flags[daemon], "--"+name+"="+value) }
	if m.Budget != 0 {
		add(daemon.RoleStored, "memory-budget", budget.Format(max(m.Budget/2/int64(members), stored.MemoryBudgetMin)))
	}
	gatewayPart := m.separateGatewayPart(gateways)
	if m.limit != 0 {
		add(daemon.RoleGatewayd, "memory-budget", budget.Format(gatewayPart))
	} else if m.Budget != 0 && m.CacheBytes == 0 {
		add(daemon.RoleGatewayd, "cache-bytes", budget.Format(gatewayPart/4))
	}
	if m.EngineProfile == stored.ProfileSmall {
		add(daemon.RoleStored, "engine-profile", m.EngineProfile)
	}
	for _, f := range m.sizeFlags() {
		if *f.bytes != 0 {
			add(f.daemon, f.name, budget.Format(*f.bytes))
		}
	}
	return flags
}
