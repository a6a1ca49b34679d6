package badger

import (
	"errors"
	"fmt"
	"math"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// Config has the sizes for a large index that is being written. Otherwise the engine uses less (see rest.go).
// DefaultConfig suits a member with its own process, and SmallConfig suits many stores in one process.
type Config struct {
	// MemtableBytes is how much is gathered in memory before it becomes a
	// table. A memtable takes 1.3 times that, and a reopen replays up to
	// Memtables of them.
	MemtableBytes int64
	// Memtables bounds those waiting to become tables; commits block beyond.
	Memtables int
	// TableBytes is the size of a table of the last level.
	// Writing a table takes twice that, and several are written at a time.
	TableBytes int64
	// Compactors work in the background; at least 3, since one minds level 0
	// and one is needed to rewrite the last level, or purged rows stay for ever.
	Compactors int
	// Fixed makes the engine use these sizes and compactors at all times.
	Fixed bool
	// SoleCopy is nil for an index. If it is set, the engine merges no tables.
	SoleCopy SoleCopy
	// Fail, if set, receives the first failure of background work.
	Fail func(error)
}

// SoleCopy adapts the engine to a directory of data format 1, which the caller only reads.
type SoleCopy interface {
	// Protect runs before Open changes any file. An error refuses the directory.
	Protect(Files) error
	// ReadValue returns the value of a row that holds a pointer.
	ReadValue(pointer, key []byte, s engine.Stamp) ([]byte, error)
}

// Limits of a Config.
const (
	memtableBytesMin = 4 << 20
	memtableBytesMax = 512 << 20
	tableBytesMin    = 8 << 20
	compactorsMin    = 3
	// countMax limits the memtables and the compactors.
	countMax = 64
)

// tableGrowthShift is how often the size of a table doubles from the base level to the last level.
const tableGrowthShift = 5

// memtableEntryBytes is how much more an entry needs in a memtable than in a write-ahead file. The
// amount is random with a mean of 23 bytes, and Badger allocates 30% more than a memtable's size.
const memtableEntryBytes = 32

// DefaultConfig is the profile of a member's own store.
func DefaultConfig() Config {
	return Config{MemtableBytes: 8 << 20, Memtables: 2, TableBytes: 32 << 20, Compactors: 3}
}

// SmallConfig is the profile of a store that shares its machine.
func SmallConfig() Config {
	return Config{MemtableBytes: 4 << 20, Memtables: 2, TableBytes: 16 << 20, Compactors: 3}
}

// fixed reports whether the engine never rests.
func (c Config) fixed() bool { return c.Fixed || c.SoleCopy != nil }

// Validate reports every violation.
func (c Config) Validate() error {
	var errs []error
	if c.MemtableBytes < memtableBytesMin || c.MemtableBytes > memtableBytesMax {
		errs = append(errs, fmt.Errorf("badger memtable of %d bytes: must be between %d and %d", c.MemtableBytes, memtableBytesMin, memtableBytesMax))
	}
	if c.Memtables < 1 || c.Memtables > countMax {
		errs = append(errs, fmt.Errorf("badger memtables %d: must be between 1 and %d", c.Memtables, countMax))
	}
	if c.TableBytes < tableBytesMin {
		errs = append(errs, fmt.Errorf("badger base tables of %d bytes: must be at least %d", c.TableBytes>>tableGrowthShift, tableBytesMin>>tableGrowthShift))
	}
	if c.Compactors < compactorsMin || c.Compactors > countMax {
		errs = append(errs, fmt.Errorf("badger compactors %d: must be between %d and %d", c.Compactors, compactorsMin, countMax))
	}
	return errors.Join(errs...)
}

// replaying returns c with room for the given write-ahead files. Badger replays each file into one
// memtable, and ends the process if that memtable is too small. Open would also wait without a limit
// for a flush if there were more files than memtables.
func (c Config) replaying(files []FilePrefix) Config {
	for _, f := range files {
		c.MemtableBytes = max(c.MemtableBytes, f.Bytes+f.entries*memtableEntryBytes)
	}
	c.Memtables = max(c.Memtables, len(files))
	return c
}

// options turns a profile into Badger's options. Each departure from its
// defaults answers one of its traps.
func (c Config) options(dir string, log badger.Logger) badger.Options {
	o := badger.DefaultOptions(dir).
		WithLogger(log).
		WithSyncWrites(false). // Sync does it, for many commits at once
		WithMemTableSize(c.MemtableBytes).
		WithNumMemtables(c.Memtables).
		WithBaseTableSize(c.TableBytes >> tableGrowthShift).
		WithNumCompactors(c.Compactors).
		// Blocks are the kernel's pages. The cache would charge each with all of its table
		// that follows it, hold a few dozen, and cost every read an eviction.
		WithBlockCacheSize(0).
		WithIndexCacheSize(0). // indexes stay mapped; the cache serves encryption only
		WithCompression(options.None).
		// A block is verified whenever it is read from its file. Compressed blocks
		// would be decoded first, and an error there is dropped unseen.
		WithChecksumVerificationMode(options.OnBlockRead).
		// Else replaying an old version ends the process, and conflict sets grow.
		WithDetectConflicts(false).
		WithMetricsEnabled(false).          // process-wide variables
		WithNumVersionsToKeep(math.MaxInt). // only the markers of Purge remove versions
		WithCompactL0OnClose(false).
		// No value reaches the value log (see engine.ValueBytesMax), whose failed reads
		// are answered with an empty value. Its file is mapped whole, so small.
		// Badger refuses a threshold above 15% of a memtable.
		WithValueThreshold(min(valueLogThreshold, c.MemtableBytes/8)).
		WithValueLogFileSize(4 << 20)
	if c.SoleCopy != nil || c.Compactors == 0 {
		o = withoutCompactors(o)
	}
	o.LmaxCompaction = true
	o.BypassLockGuard = durable.CanLock
	return o
}
