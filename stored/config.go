package stored

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/budget"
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
	// Engine is badger, pebble or memory. The memory engine forgets everything at a
	// stop and is for tests.
	Engine string
	// EngineProfile is how much memory the engine may take: default, or small
	// for many stores in one process.
	EngineProfile string
	// MemberConsensus are addresses of consensusd: the own member's first, then
	// those to follow while that one does not answer.
	MemberConsensus []string
	// NATS is the URL of the bus that the store publishes on while it is told
	// to; empty is none. Deps.Bus goes before it.
	NATS string

	// MemoryBudget is the memory in bytes that the store plans with; 0 selects a default. It
	// determines KeyspaceBytes, BatchBytesMax, OutcomeBytesMax and RingBytesMax where those are 0.
	MemoryBudget int64
	// KeyspaceBytes bounds the present generation of keys in memory; beyond it
	// answers stay right and get slower.
	KeyspaceBytes int64
	// SyncInterval and SyncBytes bound what a power cut makes the store replay.
	SyncInterval time.Duration
	SyncBytes    int64
	// BatchBytesMax is the size of the write buffer, which holds the index rows since the last checkpoint.
	BatchBytesMax int
	// OutcomeBytesMax bounds the outcomes that wait for their gateways.
	OutcomeBytesMax int
	// RingBytesMax bounds the recent batches that followers can have.
	RingBytesMax int
	// ExportBytesPerSecond bounds what other stores are filled with, all
	// together.
	ExportBytesPerSecond int64

	// CompareInterval is how often the store asks the others whether they applied
	// the same, and CompareKeysInterval how often for a hash of all keys; 0 is never.
	CompareInterval, CompareKeysInterval time.Duration

	// ScrubInterval is the pause between two verifications of all files; 0 disables them.
	ScrubInterval time.Duration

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

var memoryPolicy = budget.Policy{Min: MemoryBudgetMin, Default: defaultMemoryBudget}

// DefaultConfig returns a Config that lacks DataDir and MemberConsensus.
func DefaultConfig() Config {
	return Config{
		Engine:        EngineBadger,
		EngineProfile: ProfileDefault,
		SyncInterval:  5 * time.Second,
		SyncBytes:     64 << 20,

		ExportBytesPerSecond: 64 << 20,
		DiskReserveBytes:     128 << 20,
		CompareInterval:      10 * time.Second,
		CompareKeysInterval:  24 * time.Hour,
		ScrubInterval:        time.Hour,
	}
}

// AddFlags adds a flag per field.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Name, "name", c.Name, "stable name of the store; empty is the data directory")
	fs.StringVar(&c.DataDir, "data-dir", c.DataDir, "directory that the store owns")
	fs.StringVar(&c.Engine, "engine", c.Engine, "storage engine: badger, pebble, or memory (which forgets everything at a stop)")
	fs.StringVar(&c.EngineProfile, "engine-profile", c.EngineProfile, "size of the engine's buffers: default or small")
	fs.StringSliceVar(&c.MemberConsensus, "member-consensus", c.MemberConsensus, "addresses of consensusd, the own member's first, then those to follow while it does not answer")
	fs.StringVar(&c.NATS, "nats", c.NATS, "URL of the NATS server to publish on; empty is none, and gateways follow the store instead")
	memoryPolicy.AddFlag(fs, &c.MemoryBudget)
	budget.SizeVar(fs, &c.KeyspaceBytes, "keyspace-bytes", "memory for the keys and values of the present revision; 0 selects a share of --memory-budget")
	fs.DurationVar(&c.SyncInterval, "sync-interval", c.SyncInterval, "longest time between two checkpoints of the store")
	fs.Int64Var(&c.SyncBytes, "sync-bytes", c.SyncBytes, "bytes of rows after which the store makes a checkpoint")
	budget.SizeVar(fs, &c.BatchBytesMax, "batch-bytes-max", "memory for the write buffer; 0 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.OutcomeBytesMax, "outcome-bytes-max", "memory for outcomes that wait for their gateways; 0 selects a share of --memory-budget")
	budget.SizeVar(fs, &c.RingBytesMax, "ring-bytes-max", "memory for recent batches of events, which gateways can request again; 0 selects a share of --memory-budget")
	fs.Int64Var(&c.ExportBytesPerSecond, "export-bytes-per-second", c.ExportBytesPerSecond, "most bytes a second that are copied to other members' stores")
	fs.DurationVar(&c.CompareInterval, "compare-interval", c.CompareInterval, "how often to compare what was applied with other members' stores; 0 is never")
	fs.DurationVar(&c.CompareKeysInterval, "compare-keys-interval", c.CompareKeysInterval, "how often to compare a hash of all keys; 0 is never")
	fs.DurationVar(&c.ScrubInterval, "scrub-interval", c.ScrubInterval, "pause between two verifications of the segments and the index, of which the first runs at the start; 0 disables them")
	fs.Int64Var(&c.QuotaBytes, "quota-bytes", c.QuotaBytes, "most bytes of keys and their history before the NOSPACE alarm; 0 is no bound")
	fs.Int64Var(&c.DiskReserveBytes, "disk-reserve-bytes", c.DiskReserveBytes, "least bytes left on the disk before the NOSPACE alarm; 0 does not look")
	fs.BoolVar(&c.KeepAlarm, "keep-alarm", c.KeepAlarm, "leave a NOSPACE alarm raised when there is space again, until it is disarmed by hand")
}

// Validate reports every violation at once.
func (c *Config) Validate() error {
	var all []error
	bad := func(flag string, value any, remedy string) {
		all = append(all, fmt.Errorf("--%s=%v: %s", flag, value, remedy))
	}
	switch c.Engine {
	case EngineBadger, EnginePebble:
		if c.DataDir == "" {
			bad("data-dir", c.DataDir, "name a directory for the store to own")
		}
	case EngineMemory:
	default:
		bad("engine", c.Engine, "choose badger, pebble or memory")
	}
	if c.EngineProfile != ProfileDefault && c.EngineProfile != ProfileSmall {
		bad("engine-profile", c.EngineProfile, "choose default or small")
	}
	if len(c.MemberConsensus) == 0 || strings.TrimSpace(c.MemberConsensus[0]) == "" {
		bad("member-consensus", c.MemberConsensus, "name the address of the member's consensusd")
	}
	if c.SyncInterval <= 0 {
		bad("sync-interval", c.SyncInterval, "must be above zero, for instance 5s")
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
		{"export-bytes-per-second", c.ExportBytesPerSecond, 1 << 20},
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
	return &datadir.Dir{
		DataDir: c.DataDir, Engine: c.Engine, SmallProfile: c.EngineProfile == ProfileSmall,
		BufferBytes: shares.writeBuffer, LookupBytes: shares.lookup, ReserveBytes: c.DiskReserveBytes, Log: log,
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
