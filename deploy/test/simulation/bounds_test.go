package simulation

import _ "unsafe" // for go:linkname

// These variables are limits of the daemons. They are not exported, because no user may change them.
var (
	//go:linkname leadershipsMax github.com/quartet-kv/quartet/services/lib/logid.leadershipsMax
	leadershipsMax int
	//go:linkname statedMax github.com/quartet-kv/quartet/services/lib/logid.statedMax
	statedMax int
	//go:linkname disputesMax github.com/quartet-kv/quartet/consensusd/internal/transport.disputesMax
	disputesMax int
	//go:linkname truncateMin github.com/quartet-kv/quartet/consensusd/internal/node.truncateMin
	truncateMin uint64
	//go:linkname cacheCommittedBytes github.com/quartet-kv/quartet/consensusd/internal/raftlog.cacheCommittedBytes
	cacheCommittedBytes int64
	//go:linkname writebackBytes github.com/quartet-kv/quartet/stored/internal/segment.writebackBytes
	writebackBytes int64
	//go:linkname previewChangesMax github.com/quartet-kv/quartet/stored/internal/leasefeed.previewChangesMax
	previewChangesMax int
	//go:linkname shareBytesMax github.com/quartet-kv/quartet/services/lib/keyspace.shareBytesMax
	shareBytesMax int64
)

// apply sets the limits for the whole process. No daemon may have started.
func (b bounds) apply() {
	lower("leadershipsMax", &leadershipsMax, b.Leaderships)
	lower("statedMax", &statedMax, b.StatedLeaderships)
	lower("disputesMax", &disputesMax, b.Disputes)
	lower("truncateMin", &truncateMin, b.TruncateEntries)
	lower("cacheCommittedBytes", &cacheCommittedBytes, b.CacheCommittedBytes)
	lower("writebackBytes", &writebackBytes, b.WritebackBytes)
	lower("previewChangesMax", &previewChangesMax, b.PreviewChanges)
	lower("shareBytesMax", &shareBytesMax, b.KeyspaceShareBytes)
}

// lower sets a limit, unless value is 0. The linker accepts a name that does not exist, and the limit is then 0.
func lower[T int | ~int64 | uint64](name string, limit *T, value T) {
	if *limit == 0 {
		panic("simulation: the daemons have no variable " + name)
	}
	if value != 0 {
		*limit = value
	}
}
