package stored

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/bus/nats"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
)

// Config of a store. The zero value is not usable; see DefaultConfig.
type Config struct {
	// Name is the stable name that consensusd knows the store by; empty is the
	// data directory's.
	Name string
	// DataDir holds everything; a store owns it alone. Not used by the memory
	// engine.
	DataDir string
	// Engine is the name of a durable engine, or EngineMemory, which loses all data at a stop. A store swaps the
	// engine of its directory for another durable one. Empty keeps that engine, and is Badger for a new directory.
	Engine string
	// EngineOptions are the engine's own options, each as NAME=VALUE.
	EngineOptions []string
	// EngineProfile is how much memory the engine may take: default, or small
	// for many stores in one process.
	EngineProfile string
	// MemberConsensus are addresses of consensusd: the own member's first, then
	// those to follow while that one does not answer.
	MemberConsensus []string
	// NATS lists the URLs of the NATS servers, separated by commas. The store publishes the change feed on one of them
	// while it is the publisher. If NATS is empty, gateways follow the stores directly.
	NATS string

	// MemoryBudget is the memory in bytes that the store plans with; 0 selects a default. It
	// determines KeyspaceBytes, BatchBytesMax, OutcomeBytesMax and RingBytesMax where those are 0.
	MemoryBudget int64
	// MemoryLimit is the memory in bytes that the whole process may need. The store refuses a read that does not fit.
	// 0 sets no limit.
	MemoryLimit int64
	// KeyspaceBytes is the memory for the keys and short values of the current revision. Reads of more keys are
	// slower. The keys may also borrow a sixth of MemoryBudget, unless KeyspaceBytes is below its default.
	KeyspaceBytes int64
	// SyncInterval and SyncBytes bound what a power cut makes the store replay.
	SyncInterval time.Duration
	SyncBytes    int64
	// BatchBytesMax is the size of the write buffer, which holds the index rows since the last checkpoint.
	BatchBytesMax int
	// SegmentBytes is the uncompressed size of a segment; 0 selects the default. It has no flag.
	SegmentBytes int64
	// OutcomeBytesMax bounds the outcomes that wait for their gateways.
	OutcomeBytesMax int
	// RingBytesMax bounds the recent batches that followers can have.
	RingBytesMax int
	// RingBytesKept, if not 0, limits the recent batches that all connected followers have received. It has no
	// flag, and no effect on a store with a bus.
	RingBytesKept int
	// ExportBytesPerSecond limits the total rate of the state transfers to other stores; 0 selects the default.
	ExportBytesPerSecond int64

	// CompareInterval is how often the store asks the others whether they applied
	// the same, and CompareKeysInterval how often for a hash of all keys; 0 is never.
	CompareInterval, CompareKeysInterval time.Duration

	// ScrubInterval is the pause between two verifications of all files; 0 disables them.
	ScrubInterval time.Duration
	// RepairsPerDay limits the automatic repairs within 24 hours. Beyond the limit, a fenced store waits
	// until its alarm is disarmed.
	RepairsPerDay int

	// QuotaBytes bounds what keys and their kept history take; 0 is no bound.
	// Beyond it the store raises the NOSPACE alarm.
	QuotaBytes int64
	// DiskReserveBytes is what the store's disk must have left, or the alarm is
	// raised as well; 0 does not look.
	DiskReserveBytes int64
	// KeepAlarm leaves lowering the alarm to people, as etcd does.
	KeepAlarm bool
}

// Engines that can be chosen.
const (
	EngineBadger = datadir.EngineBadger
	EnginePebble = datadir.EnginePebble
	EngineMemory = datadir.EngineMemory

	ProfileDefault = "default"
	ProfileSmall   = "small"
)

// MemoryBudgetMin is the smallest value of --memory-budget, in bytes.
const MemoryBudgetMin = 64 << 20

// defaultExportRate applies when Config.ExportBytesPerSecond is 0.
const defaultExportRate = 256 << 20

var memoryPolicy = budget.Policy{Min: MemoryBudgetMin, Default: defaultMemoryBudget}

// DefaultConfig returns a Config that lacks DataDir and MemberConsensus.
func DefaultConfig() Config {
	return Config{
		EngineProfile: ProfileDefault,
		SyncInterval:  5 * time.Second,
		SyncBytes:     64 << 20,

		ExportBytesPerSecond: defaultExportRate,
		DiskReserveBytes:     128 << 20,
		CompareInterval:      10 * time.Second,
		CompareKeysInterval:  24 * time.Hour,
		ScrubInterval:        time.Hour,
		RepairsPerDay:        2,
	}
}

// AddFlags adds a flag per field.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Name, "name", c.Name, "stable name that identifies the store to consensusd; empty uses the path of --data-dir")
	fs.StringVar(&c.DataDir, "data-dir", c.DataDir, "data directory of the store, which no other process may use")
	AddEngineFlags(fs, &c.Engine, &c.EngineOptions)
	fs.StringVar(&c.EngineProfile, "engine-profile", c.EngineProfile, "size of the storage engine's buffers: default or small")
	fs.StringSliceVar(&c.MemberConsensus, "member-consensus", c.MemberConsensus, "addresses of consensusd: the local member first, then other members to read the log from while it is unreachable")
	fs.StringVar(&c.NATS, "nats", c.NATS, "comma-separated URLs of the NATS servers that carry the change feed; if empty, gateways read the changes directly from the stores")
	memoryPolicy.AddFlag(fs, &c.MemoryBudget)
	budget.SizeVar(fs, &c.KeyspaceBytes, "keyspace-bytes", "memory in bytes for the keys and short values of the current revision; unless it is below the default, the keys also borrow from the lookup tables; 0 selects a share of --memory-budget")
	fs.DurationVar(&c.SyncInterval, "sync-interval", c.SyncInterval, "maximum interval between two checkpoints of the store; after a crash, the store replays the Raft log from its last checkpoint")
	budget.SizeVar(fs, &c.SyncBytes, "sync-bytes", "number of bytes written after which the store starts a checkpoint without waiting for --sync-interval")
	budget.SizeVar(fs, &c.BatchBytesMax, "batch-bytes-max", "memory in bytes for the write buffer of the index; 0 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.OutcomeBytesMax, "outcome-bytes-max", "memory in bytes for command results (outcomes) that gateways have not acknowledged; 0 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.RingBytesMax, "ring-bytes-max", "memory in bytes for recent batches of the change feed, which gateways can request again; 0 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.ExportBytesPerSecond, "export-bytes-per-second", "maximum total rate, in compressed bytes per second, of state transfers to other members' stores; 0 selects the default")
	fs.DurationVar(&c.CompareInterval, "compare-interval", c.CompareInterval, "interval between comparisons of the hash of all applied commands with the other members' stores; 0 disables them")
	fs.DurationVar(&c.CompareKeysInterval, "compare-keys-interval", c.CompareKeysInterval, "interval between comparisons of the hash of all keys with the other members' stores, which read the whole store; 0 disables them")
	fs.DurationVar(&c.ScrubInterval, "scrub-interval", c.ScrubInterval, "pause between two scrubs, which verify the segments and the index; the first scrub runs at startup; 0 disables them")
	fs.IntVar(&c.RepairsPerDay, "repairs-per-day", c.RepairsPerDay, "how often within 24 hours a fenced store may repair itself without waiting for its alarm to be disarmed; 0 means never")
	budget.SizeVar(fs, &c.QuotaBytes, "quota-bytes", "raise the NOSPACE alarm when the keys, values and their history exceed this many bytes; 0 disables the quota")
	budget.SizeVar(fs, &c.DiskReserveBytes, "disk-reserve-bytes", "raise the NOSPACE alarm when the free disk space falls below this many bytes; 0 disables the check")
	fs.BoolVar(&c.KeepAlarm, "keep-alarm", c.KeepAlarm, "keep a NOSPACE alarm raised until it is disarmed, as etcd does; by default the store clears it when space is available again")
	settings.Caseless.Mark(fs, "engine-profile")
	settings.DaemonAddress.Mark(fs, "member-consensus")
	settings.BusAddress.Mark(fs, "nats")
}

// AddEngineFlags adds the flags for Config.Engine and Config.EngineOptions.
func AddEngineFlags(fs *pflag.FlagSet, engine *string, options *[]string) {
	fs.Var(&engineFlag{name: engine}, "engine", "storage engine of the index: "+strings.Join(datadir.DurableEngines(), ", ")+
		", or memory (loses all data at a stop); a store with another durable engine converts its index; empty keeps an earlier --engine or else the store's engine, and is badger for a new store")
	fs.StringSliceVar(options, "engine-option", *options, "option of the storage engine, as NAME=VALUE; repeat the flag or use commas for several options")
	settings.Caseless.Mark(fs, "engine")
	settings.Overridable.Mark(fs, "engine")
}

// Validate reports every violation at once.
func (c *Config) Validate() error {
	var all []error
	bad := func(flag string, value any, remedy string) {
		all = append(all, fmt.Errorf("--%s=%v: %s", flag, value, remedy))
	}
	if c.Engine != EngineMemory {
		all = append(all, CheckDurableEngine(c.Engine))
		if c.DataDir == "" {
			bad("data-dir", c.DataDir, "a data directory is required")
		}
	}
	options, err := parseEngineOptions(c.EngineOptions)
	all = append(all, err, nats.CheckURLs(c.NATS))
	if slices.Contains(datadir.DurableEngines(), c.Engine) { // without a name, the data directory determines the engine
		err = datadir.CheckEngineOptions(c.Engine, options)
		if err != nil {
			all = append(all, fmt.Errorf("--engine-option: %w", err))
		}
	}
	if c.EngineProfile != ProfileDefault && c.EngineProfile != ProfileSmall {
		bad("engine-profile", c.EngineProfile, "choose default or small")
	}
	if len(c.MemberConsensus) == 0 || strings.TrimSpace(c.MemberConsensus[0]) == "" {
		bad("member-consensus", c.MemberConsensus, "the address of the local member's consensusd is required")
	}
	if c.SyncInterval <= 0 {
		bad("sync-interval", c.SyncInterval, "must be positive, for example 5s")
	}
	shares := c.shares()
	for _, limit := range []struct {
		flag  string
		value int64
		least int64
	}{
		{"memory-budget", c.MemoryBudget, 0},
		{"keyspace-bytes", shares.keyspace, 1 << 20},
		{"sync-bytes", c.SyncBytes, 1 << 20},
		{"batch-bytes-max", shares.writeBuffer, 1 << 20},
		{"outcome-bytes-max", shares.outcomes, 1 << 20},
		{"ring-bytes-max", shares.ring, 1 << 20},
		{"export-bytes-per-second", cmp.Or(c.ExportBytesPerSecond, defaultExportRate), 1 << 20},
		{"repairs-per-day", int64(c.RepairsPerDay), 0},
		{"quota-bytes", c.QuotaBytes, 0},
		{"compare-interval", int64(c.CompareInterval), 0},
		{"compare-keys-interval", int64(c.CompareKeysInterval), 0},
		{"scrub-interval", int64(c.ScrubInterval), 0},
		{"disk-reserve-bytes", c.DiskReserveBytes, 0},
	} {
		if limit.value < limit.least {
			bad(limit.flag, limit.value, fmt.Sprintf("must be at least %d", limit.least))
		}
	}
	return errors.Join(all...)
}

// dir returns the data directory that the configuration describes.
func (c *Config) dir(log *slog.Logger) *datadir.Dir {
	shares := c.shares()
	options, _ := parseEngineOptions(c.EngineOptions) // Validate reports the error
	return &datadir.Dir{
		DataDir: c.DataDir, Engine: c.Engine, EngineOptions: options, SmallProfile: c.EngineProfile == ProfileSmall,
		SegmentBytes: max(c.SegmentBytes, 0), BufferBytes: shares.writeBuffer, LookupBytes: shares.lookup, ReserveBytes: c.DiskReserveBytes, Log: log,
	}
}

// name is the stable name of the store.
func (c *Config) name() string {
	switch {
	case c.Name != "":
		return c.Name
	case c.DataDir != "":
		return c.DataDir
	default:
		return "stored"
	}
}

// defaultMemoryBudget applies when Config.MemoryBudget is 0.
const defaultMemoryBudget = 768 << 20

// shares are the memory limits of a store's parts, in bytes. Together they take about half of the
// budget, because the garbage collector needs the other half.
type shares struct {
	keyspace    int64 // keys and values of the present revision
	lookup      int64 // the addresses of keys, and verified blocks of the index
	borrowed    int64 // the part of lookup that the keyspace may use while it has all keys
	writeBuffer int64 // index rows since the last checkpoint; two buffers exist during a checkpoint
	ring        int64 // recent batches of events
	outcomes    int64 // outcomes that wait for their gateways
}

// shares divides the memory budget. A size that the configuration names replaces its share.
func (c *Config) shares() shares {
	const mib = 1 << 20
	budget := cmp.Or(c.MemoryBudget, defaultMemoryBudget)
	// The lookup tables come first, so the keyspace gets a larger part of a large budget only. Most of it is outside
	// the Go heap, so it must stay below the quarter of a container that the budget leaves.
	keyspace := budget/12 + max(0, budget-defaultMemoryBudget/2)/6
	// A key takes over five times as much in the keyspace as in a lookup table, so the tables are small while all keys fit.
	borrowed := budget / 6
	if c.KeyspaceBytes > 0 && c.KeyspaceBytes < keyspace {
		borrowed = 0 // the operator wants a small keyspace
	}
	return shares{
		borrowed:    borrowed,
		keyspace:    cmp.Or(c.KeyspaceBytes, max(keyspace, mib)),
		lookup:      budget / 3,
		writeBuffer: cmp.Or(int64(c.BatchBytesMax), min(max(budget/64, mib), 4*mib)),
		ring:        cmp.Or(int64(c.RingBytesMax), min(max(budget/128, mib), 32*mib)),
		outcomes:    cmp.Or(int64(c.OutcomeBytesMax), min(max(budget/12, mib), 64*mib)),
	}
}
