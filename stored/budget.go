package stored

import "cmp"

// defaultMemoryBudget applies when Config.MemoryBudget is 0.
const defaultMemoryBudget = 768 << 20

// shares are the memory limits of a store's parts, in bytes. Together they take about half of the
// budget, because the garbage collector needs the other half.
type shares struct {
	keyspace    int64 // keys and values of the present revision
	lookup      int64 // the addresses of keys that are not in the keyspace
	writeBuffer int64 // index rows since the last checkpoint; two buffers exist during a checkpoint
	ring        int64 // recent batches of events
	outcomes    int64 // outcomes that wait for their gateways
}

// shares divides the memory budget. A size that the configuration names replaces its share.
func (c *Config) shares() shares {
	const mib = 1 << 20
	budget := cmp.Or(c.MemoryBudget, defaultMemoryBudget)
	// The lookup tables come first, so the keyspace gets a larger part of a large budget only.
	keyspace := budget/12 + max(0, budget-defaultMemoryBudget)/6
	return shares{
		keyspace:    cmp.Or(c.KeyspaceBytes, max(keyspace, mib)),
		lookup:      budget / 3,
		writeBuffer: cmp.Or(int64(c.BatchBytesMax), min(max(budget/64, mib), 4*mib)),
		ring:        cmp.Or(int64(c.RingBytesMax), min(max(budget/128, mib), 32*mib)),
		outcomes:    cmp.Or(int64(c.OutcomeBytesMax), min(max(budget/12, mib), 64*mib)),
	}
}
