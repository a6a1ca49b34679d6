package leased

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/leased/internal/autocompact"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// Config of a leased.
type Config struct {
	// Consensus and Store are the addresses of the own member's daemons.
	Consensus, Store string
	// Seeds are addresses of other members' consensusd. The own one is enough
	// while it answers.
	Seeds []string
	// Grace is added to leases without a checkpoint when this lessor becomes primary; it
	// also bounds the age of the read index that a renewal is answered by. About
	// an election timeout.
	Grace time.Duration
	// SilenceMax is how long the primary lessor may be silent before this one
	// claims its place.
	SilenceMax time.Duration
	// ProbeInterval is how often the primary lessor is asked whether it is one.
	ProbeInterval time.Duration
	// FeedLossMax is how long this lessor stays primary without its store.
	FeedLossMax time.Duration
	// AutoCompactionMode and AutoCompactionRetention are etcd's.
	AutoCompactionMode, AutoCompactionRetention string
	// CheckpointInterval bounds how much longer than granted a lease may live
	// for changes of the primary lessor.
	CheckpointInterval time.Duration
}

// identifyMax bounds the question for the own member's id.
const identifyMax = 2 * time.Second

// DefaultConfig is a Config with every limit set and nothing else.
func DefaultConfig() Config {
	return Config{
		Grace:         time.Second,
		SilenceMax:    time.Second,
		ProbeInterval: 200 * time.Millisecond,
		FeedLossMax:   2 * time.Second,

		AutoCompactionMode: autocompact.Periodic, AutoCompactionRetention: "0",
		CheckpointInterval: 5 * time.Minute,
	}
}

// AddFlags adds a flag for each field.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Consensus, "consensus", c.Consensus, "address of the local member's consensusd (required)")
	fs.StringVar(&c.Store, "store", c.Store, "address of the local member's store (required)")
	fs.StringSliceVar(&c.Seeds, "seed", c.Seeds, "addresses of other members' consensusd, used to discover the cluster; empty uses only --consensus")
	fs.DurationVar(&c.Grace, "grace", c.Grace, "time that a new primary lessor adds to each lease without a checkpoint, in milliseconds or with a unit; set it to about one election timeout")
	fs.DurationVar(&c.SilenceMax, "silence-max", c.SilenceMax, "time without a response from the primary lessor after which this lessor takes over")
	fs.DurationVar(&c.ProbeInterval, "probe-interval", c.ProbeInterval, "interval between health checks of the primary lessor")
	fs.DurationVar(&c.FeedLossMax, "feed-loss-max", c.FeedLossMax, "time for which this lessor stays primary after it loses the connection to the local store; 0 steps down at once")
	fs.StringVar(&c.AutoCompactionMode, "auto-compaction-mode", c.AutoCompactionMode, "how to interpret --auto-compaction-retention: periodic or revision")
	fs.StringVar(&c.AutoCompactionRetention, "auto-compaction-retention", c.AutoCompactionRetention, "history that automatic compaction keeps: hours or a duration such as 30m in periodic mode, a number of revisions in revision mode; 0 disables automatic compaction")
	fs.DurationVar(&c.CheckpointInterval, "checkpoint-interval", c.CheckpointInterval, "interval between checkpoints of remaining TTLs; bounds how much a failover can extend a lease")
	settings.DaemonAddress.Mark(fs, "consensus", "store", "seed")
	settings.Milliseconds.Mark(fs, "grace")
	settings.Caseless.Mark(fs, "auto-compaction-mode")
}

// Validate reports every violation at once.
func (c *Config) Validate() error {
	var all []error
	bad := func(format string, args ...any) { all = append(all, fmt.Errorf(format, args...)) }
	if c.Consensus == "" {
		bad("--consensus is empty: specify the address of the local member's consensusd")
	}
	if c.Store == "" {
		bad("--store is empty: specify the address of the local member's store")
	}
	if c.Grace < 10*time.Millisecond || c.Grace > time.Minute {
		bad("--grace=%v: must be 10ms to 1m; an election timeout is usual", c.Grace)
	}
	if c.ProbeInterval < 10*time.Millisecond {
		bad("--probe-interval=%v: must be at least 10ms; 200ms is usual", c.ProbeInterval)
	}
	if c.SilenceMax < 2*c.ProbeInterval {
		bad("--silence-max=%v: must be at least twice --probe-interval=%v, or one late response causes a failover", c.SilenceMax, c.ProbeInterval)
	}
	if c.FeedLossMax < 0 {
		bad("--feed-loss-max=%v: must not be negative; 2s is usual", c.FeedLossMax)
	}
	if _, err := autocompact.Parse(c.AutoCompactionMode, c.AutoCompactionRetention); err != nil {
		all = append(all, err)
	}
	if c.CheckpointInterval < time.Second {
		bad("--checkpoint-interval=%v: must be at least 1s; 5m is usual, and a longer interval writes fewer checkpoints", c.CheckpointInterval)
	}
	return errors.Join(all...)
}
