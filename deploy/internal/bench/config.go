package bench

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/progress"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored"
)

const dialWithin = 5 * time.Second

// EtcdQuotaBytes replaces etcd's default of 2 GiB. Quartet has no quota by default.
const EtcdQuotaBytes uint64 = 8 << 30

// Where connections go.
const (
	atAll    = "all"
	AtLeader = "leader"
)

// Config is what to measure, and how hard.
type Config struct {
	Clusters
	Endpoints []string // a cluster that runs already
	Workloads []string // names of workloads, in order
	At        string   // atAll or atLeader

	Conns, Clients int           // connections, and callers that share them
	Rate           float64       // operations that are begun a second; 0: as callers are answered
	Total          int           // operations per round; 0: only Duration counts
	Duration       time.Duration // of a round; 0: only Total counts
	Rounds         int           // of each workload on each target
	WarmUp         bool          // one more round comes first, and does not count
	Keys           int           // keys that reads and ranges work on
	KeySize        int           // bytes
	ValueSize      int           // bytes
	Watchers       int           // of the watch workload

	compared  []string                                          // engines that each get their own clusters; empty selects Engine
	timeMax   time.Duration                                     // of a comparison of engines, which then omits rounds; 0 is no limit
	prefix    string                                            // of the keys at Endpoints; empty selects defaultPrefix
	configure func(endpoints []string) (clientv3.Config, error) // the clients of Endpoints; nil selects plainClient
}

// Clusters are what to start, and from which programs.
type Clusters struct {
	Targets         []harness.Kind // read from --targets by ParseTargets
	Members         int            // of each cluster
	Engine          string         // of Quartet
	Quartet, Oracle string         // programs to use; empty: built from source
	Progress        progress.Func  // may be nil
	TargetList      string         // the value of --targets
}

// AddClusterFlags declares the flags that select the clusters and their programs.
func (c *Clusters) AddClusterFlags(f *pflag.FlagSet) {
	f.StringVar(&c.TargetList, "targets", c.TargetList, "comma-separated clusters to start and measure: up, compact, split, etcd37, etcd34")
	f.IntVar(&c.Members, "members", c.Members, "number of members in each started cluster")
	f.StringVar(&c.Engine, "engine", c.Engine, "storage engine of Quartet's stores: badger, pebble, memory, or one that the started program has registered; "+
		"a comma-separated list mixes the engines in one compact cluster")
	f.StringVar(&c.Quartet, "quartet-binary", c.Quartet, "path of the quartet program to start; empty builds it, which requires the source tree")
	f.StringVar(&c.Oracle, "etcd37-binary", c.Oracle, "path of the etcd 3.7 program to start; empty builds deploy/test/etcd37, which requires the source tree")
	settings.Caseless.Mark(f, "engine")
	settings.Overridable.Mark(f, "engine")
}

// ParseTargets sets Targets from TargetList, unless that is empty.
func (c *Clusters) ParseTargets() error {
	if c.TargetList == "" {
		return nil
	}
	kinds, err := harness.ParseKinds(c.TargetList)
	if err != nil {
		return fmt.Errorf("--targets: %w", err)
	}
	c.Targets = kinds
	return nil
}

// Options start a cluster of one kind.
func (c *Clusters) Options(kind harness.Kind, bins *harness.Binaries) harness.Options {
	opts := harness.Options{Kind: kind, Members: c.Members, Binaries: bins, Engine: c.Engine}
	if !kind.Quartet() {
		opts.Args = []string{fmt.Sprint("--quota-backend-bytes=", EtcdQuotaBytes)}
	}
	return opts
}

// WithBinaries calls a function with the programs, and then removes what had to be built.
func (c *Clusters) WithBinaries(do func(*harness.Binaries) error) error {
	dir, err := os.MkdirTemp("", "bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	bins := harness.NewBinaries(dir)
	bins.Fetch, bins.Quartet, bins.Oracle = true, cmp.Or(c.Quartet, bins.Quartet), cmp.Or(c.Oracle, bins.Oracle)
	return do(bins)
}

// DefaultConfig is a load that two cores bear: a minute for all workloads of one
// target.
func DefaultConfig() Config {
	return Config{
		Clusters: Clusters{Members: 3, Engine: "badger"}, Workloads: usualWorkloads(), At: atAll,
		Conns: 100, Clients: 1000, Total: 20000, Duration: 30 * time.Second, Rounds: 1,
		Keys: 10000, KeySize: 8, ValueSize: 256, Watchers: 1000,
	}
}

// AddFlags declares every field as a flag.
func (c *Config) AddFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&c.Endpoints, "endpoints", c.Endpoints, "comma-separated client addresses of a running cluster")
	f.StringVar(&c.prefix, "prefix", defaultPrefix, "prefix of all keys at --endpoints, which must have no keys yet; an empty value selects the default")
	c.AddClusterFlags(f)
	f.StringSliceVar(&c.compared, "compare-engines", c.compared, "comma-separated storage engines to measure side by side; all selects this program's durable engines; "+
		fmt.Sprintf("changes the defaults to --targets compact --members 1 --workloads put --total %d --rounds %d --keys %d, ", comparedPuts, comparedRounds, comparedKeys)+
		"with fewer keys if they or their values are large")
	f.Lookup("compare-engines").DefValue = "" // the help would show "[]"
	settings.Caseless.Mark(f, "compare-engines")
	settings.Address.Mark(f, "endpoints")
	f.StringSliceVar(&c.Workloads, "workloads", c.Workloads, "workloads to run, in order; any of "+strings.Join(workloadNames(), ", "))
	f.StringVar(&c.At, "at", c.At, "endpoints of --targets to connect to: all (round robin) or leader")
	f.IntVar(&c.Conns, "conns", c.Conns, "number of gRPC connections")
	f.IntVar(&c.Clients, "clients", c.Clients, "number of concurrent clients, which share the connections")
	f.Float64Var(&c.Rate, "rate", c.Rate, "operations to start per second; 0 means no limit")
	f.IntVar(&c.Total, "total", c.Total, "maximum number of operations per round; 0 runs until --duration has passed")
	f.DurationVar(&c.Duration, "duration", c.Duration, "maximum duration of a round; 0 runs until --total operations have completed")
	f.IntVar(&c.Rounds, "rounds", c.Rounds, "number of rounds of each workload; the median is reported")
	f.BoolVar(&c.WarmUp, "warm-up", c.WarmUp, "run an unmeasured round first, in which the servers allocate their memory")
	f.IntVar(&c.Keys, "keys", c.Keys, "number of keys that the read workloads use")
	budget.SizeVar(f, &c.KeySize, "key-size", "size of a key, in bytes; at --endpoints, --prefix and the name of the run are added")
	budget.SizeVar(f, &c.ValueSize, "value-size", "size of a value, in bytes")
	f.IntVar(&c.Watchers, "watchers", c.Watchers, "number of watchers in the watch workloads")
}

// Validate reads the lists of targets and engines, and reports every violation at once.
func (c *Config) Validate() error {
	errs := []error{c.ParseTargets(), c.validateEngines(), OneOf("workloads", workloadNames(), c.Workloads...), OneOf("at", []string{atAll, AtLeader}, c.At),
		AtLeast("members", c.Members, 1), Positive("conns", c.Conns), Positive("clients", c.Clients), Positive("rounds", c.Rounds),
		Positive("keys", c.Keys), AtLeast("key-size", c.KeySize, 8), AtLeast("value-size", c.ValueSize, 16),
		Positive("watchers", c.Watchers), AtLeast("rate", c.Rate, 0)}
	if len(c.Endpoints) == 0 && len(c.Targets) == 0 {
		errs = append(errs, errors.New("nothing to measure: set --endpoints to use a running cluster, or --targets to start clusters"))
	}
	if c.Total <= 0 && c.Duration <= 0 {
		errs = append(errs, errors.New("--total and --duration are both 0: set at least one of them to limit a round"))
	}
	if c.Total <= 0 && slices.Contains(c.Workloads, "watch-past") {
		errs = append(errs, errors.New("--total is 0: the workload watch-past needs the number of past events"))
	}
	return errors.Join(errs...)
}

// validateEngines completes the settings for --compare-engines, and refuses unknown engines. It requires c.Targets.
// If another program serves the clusters, that program checks the names when it starts.
func (c *Config) validateEngines() error {
	var distinct []string
	for _, name := range c.compared {
		engines := []string{name}
		if name == "all" {
			engines = stored.DurableEngines()
		}
		for _, engine := range engines {
			distinct = AppendNew(distinct, engine)
		}
	}
	c.compared = distinct
	if len(c.compared) > 0 && len(c.Targets) == 0 {
		c.Targets = []harness.Kind{harness.Compact}
	}
	if self, _ := os.Executable(); c.Quartet != self || !slices.ContainsFunc(c.Targets, harness.Kind.Quartet) {
		return nil
	}
	known := append(stored.DurableEngines(), stored.EngineMemory)
	mixed := strings.Fields(strings.ReplaceAll(c.Engine, ",", " "))
	return errors.Join(OneOf("engine", known, mixed...), OneOf("compare-engines", append(known, "all"), c.compared...))
}

// OneOf returns an error for each value of a flag that is not allowed.
func OneOf[S ~string](flag string, allowed []S, values ...S) (err error) {
	for _, v := range values {
		if !slices.Contains(allowed, v) {
			err = errors.Join(err, fmt.Errorf("--%s %q: use one of %v", flag, v, allowed))
		}
	}
	return err
}

// Positive returns an error unless all values of a flag are greater than 0.
func Positive[N int | time.Duration](flag string, values ...N) error {
	if len(values) > 0 && slices.Min(values) <= 0 {
		return fmt.Errorf("--%s %v: must be greater than 0", flag, slices.Min(values))
	}
	return nil
}

// AtLeast returns an error if the value of a flag is below its minimum.
func AtLeast[N int | float64](flag string, value, least N) error {
	if value < least {
		return fmt.Errorf("--%s %v: must be at least %v", flag, value, least)
	}
	return nil
}
