package gatewayd

import (
	"cmp"
	"fmt"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/services/lib/budget"
)

// FromBudget is the value of a size in Config that selects a share of the memory budget.
const FromBudget = -1

// MemoryBudgetMin is the smallest value of --memory-budget, in bytes.
const MemoryBudgetMin = 32 << 20

// defaultMemoryBudget sizes the cache and the ring when Config.MemoryBudget is 0.
const defaultMemoryBudget = 256 << 20

// watchRevisionBytesMin is the size up to which a revision is one watch response with any budget.
const watchRevisionBytesMin = 8 << 20

// requestOverheadBytes is how much larger than a request its gRPC message may be, as in etcd.
const requestOverheadBytes = 512 << 10

// shares are the memory limits of a gateway's parts, in bytes.
type shares struct {
	cache int64 // keys and values, which take memory only as the cache fills
	ring  int64 // recent events, which every write fills

	// These are empty unless clients or the cluster are slow. Requests wait beyond them.
	unsent   int64 // large responses that clients have not read
	waiting  int64 // requests that wait in one admission queue
	inflight int64 // writes that are proposed and not applied
}

// The limits on clients without a MemoryLimit.
const (
	defaultUnsentBytes     = 2 << 30
	defaultUnfinishedBytes = 8 << 30
)

// shares divides the memory budget. A size that the configuration names replaces its share.
func (c *Config) shares() shares {
	const mib = 1 << 20
	budget := cmp.Or(c.MemoryBudget, defaultMemoryBudget)
	s := shares{
		cache:  budget / 4,
		ring:   min(max(budget/64, mib), 64*mib),
		unsent: defaultUnsentBytes, waiting: 1024 * mib, inflight: 32 * mib,
	}
	// The default budget is not a limit, and so no reason to delay requests.
	if c.MemoryBudget != 0 {
		s.waiting = min(s.waiting, budget/2)
		s.inflight = min(s.inflight, max(budget/8, mib))
	}
	if c.MemoryLimit != 0 { // this limit disconnects clients, which a mere budget must not cause
		s.unsent = max(c.MemoryLimit/3, mib)
	}
	if c.CacheBytes != FromBudget {
		s.cache = c.CacheBytes
	}
	if c.WatchRingBytesMax != FromBudget {
		s.ring = int64(c.WatchRingBytesMax)
	}
	if c.UnsentBytesMax != FromBudget {
		s.unsent = c.UnsentBytesMax
	}
	return s
}

// CheckCacheBytes returns an error if a cache would leave the clients no room within memoryLimit, which is 0 without a limit.
// A gateway refuses clients at seven eighths of the limit, so a cache may take two thirds.
func CheckCacheBytes(cacheBytes, memoryLimit int64) error {
	const mib = 1 << 20
	largest := max(memoryLimit, 2*MemoryBudgetMin) * 2 / 3 / mib * mib
	if memoryLimit != 0 && cacheBytes > largest {
		return fmt.Errorf("this cache leaves no memory for clients; use at most %s, or give the process more memory", budget.Format(largest))
	}
	return nil
}

// clientLimits returns the limits beyond which clients are refused or disconnected. They have room for a useful number of
// calls, and for the largest request in JSON.
func (c *Config) clientLimits() flow.Limits {
	l := flow.Limits{Unsent: c.shares().unsent, Message: int64(c.RequestBytesMax + requestOverheadBytes), Other: c.OtherMemory}
	l.Share = max(cmp.Or(c.UnfinishedBytesMax, c.MemoryLimit/2, defaultUnfinishedBytes), MemoryBudgetMin, 6*l.Message)
	if c.MemoryLimit != 0 {
		l.Process = max(c.MemoryLimit, 2*MemoryBudgetMin)
	}
	return l
}
