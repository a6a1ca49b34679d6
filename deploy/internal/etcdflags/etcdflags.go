// Package etcdflags parses etcd's configuration, so that "quartet member" can replace etcd. It reads flags
// with one dash or two, the ETCD_* environment variables and the configuration file, with etcd's defaults
// and validation rules.
//
// The table in table.go lists every flag of etcd 3.4 to 3.7. A configuration that one of these versions
// accepts is accepted here too, with two exceptions: the v2 proxy, and a first start through etcd's
// discovery service. A flag that has no effect in Quartet is reported in [Config].WithoutEffect.
//
// [Register] adds the flags to a flag set. After parsing, [Flags.Config] merges the three sources and
// returns all errors together.
package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/trace"
)

// Config is the configuration of `quartet member`.
type Config struct {
	// Config is Flags.Daemons with the values of etcd's flags. It lacks the members and the Location, which can
	// depend on the Raft log.
	assembly.Config
	Name          string
	DataDir       string
	WALDir        string // the place of etcd's WAL and of a new Raft log, if it is outside DataDir
	ListenPeer    []string
	AdvertisePeer []string // URLs
	Members       []Member
	Existing      bool // the member was added to a running cluster
	ForceNew      bool // make a cluster of one of the member's data
	LogLevel      string
	WithoutEffect []string // "--flag=value" and sometimes a reason, logged at INFO
	Warnings      []string // complete messages, logged at WARN
	// PeerTLS is between members, nil for plaintext.
	PeerTLS *transport.TLSInfo
	Peers   Peers
	Logs    Logs
	// Trace says where traces go.
	Trace trace.Config
	// Origins names the variable or the line of the file that has set a flag.
	Origins settings.Origins
	values  map[string]string
	// onCommandLine has the flags whose value comes neither from a variable nor from the file.
	onCommandLine map[string]bool
}

// Member is one row of --initial-cluster.
type Member struct {
	Name     string
	PeerURLs []string
}

// Flags holds the flags of a member.
type Flags struct {
	// Daemons begins with the daemons' defaults. The caller binds Quartet's own flags to its fields.
	Daemons assembly.Config
	fs      *pflag.FlagSet
}

// Register adds etcd's flags to fs and returns what reads them later. Values other than Booleans are
// kept as text, so that Config can report all invalid values together.
func Register(fs *pflag.FlagSet) *Flags {
	for _, f := range table {
		if f.boolean {
			fs.Bool(f.name, f.value == "true", usage(f))
		} else {
			fs.String(f.name, f.value, usage(f))
		}
		set := fs.Lookup(f.name)
		set.Hidden = f.kind != used
		if f.kind == obsolete {
			set.NoOptDefVal = "true"
		}
	}
	markProperties(fs)
	settings.AcceptSpellings(fs)
	fs.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(strings.TrimPrefix(name, experimental))
	})
	return &Flags{Daemons: assembly.DefaultConfig(""), fs: fs}
}

// experimental is in front of the names that many flags had until etcd 3.6.
const experimental = "experimental-"

// Config reads the flags and their variables in environ, which has the form of os.Environ, or else the
// configuration file. It names unused input in Warnings or WithoutEffect, and returns all violations at once,
// unless an unusable password prevents the checks.
// The error wraps a *UsageError if a value on the command line is malformed.
func (f *Flags) Config(environ []string) (Config, error) {
	c := Config{values: make(map[string]string), Origins: settings.Origins{}}
	settings.AdviseVariables(f.fs, func(flag string) string { return advisedPrefix(flag, environ) })
	c.onCommandLine = make(map[string]bool)
	f.fs.Visit(func(set *pflag.Flag) { c.onCommandLine[set.Name] = true })
	ownWarnings, err := f.ownEnvironment(environ, c.Origins)
	problems := []error{err}
	warnings, invalid := f.etcdEnvironment(environ, c.Origins)
	c.Warnings = append(warnings, ownWarnings...)
	f.setDefaults(thisHost().bitnamiDefaults(environ))
	if path := f.fs.Lookup("config-file").Value.String(); path != "" {
		clear(c.onCommandLine)
		problems = append(problems, f.file(path, &c)...)
	} else {
		problems = append(problems, invalid...)
	}
	c.Config = f.Daemons // every source has been read
	c.Warnings = append(c.Warnings, settings.IgnoredFlags(f.fs)...)
	if err := settings.CheckPasswords(f.fs); err != nil {
		return c, c.Origins.Explain(errors.Join(append(problems, err)...))
	}
	for _, row := range table {
		set := f.fs.Lookup(row.name)
		v, err := row.canonical(set.Value.String())
		switch {
		case err != nil && c.onCommandLine[row.name]:
			problems = append(problems, &UsageError{err})
		case err != nil && row.inAllVersions():
			problems = append(problems, err)
		case err != nil && row.kind == used:
			c.warn("%v; using the default, %s", err, row.value)
		case row.kind != used && set.Changed:
			// An invalid value is no error here: some version of etcd ignores this variable or key.
			c.WithoutEffect = append(c.WithoutEffect, describe(set)+explainBuiltIn(row.name, set.Value.String()))
		}
		if err != nil {
			v = row.value // avoids further errors with the same cause
		}
		c.values[row.name] = v
	}
	problems = append(problems, c.addresses()...)
	problems = append(problems, c.logging()...)
	problems = append(problems, c.timing()...)
	c.storage()
	problems = append(problems, c.tracing()...)
	problems = append(problems, c.unsupported()...)
	problems = append(problems, c.cluster()...)
	c.clients()
	env := settings.Variables(environ, "")
	c.warnOfDefaultDataDir()
	problems = append(problems, c.rootPassword(env), f.checkMisplacedPassword(&c, env))
	console := f.fs.Lookup("console-listen")
	problems = append(problems, c.security(console != nil && console.Changed)...)
	return c, c.Origins.Explain(errors.Join(problems...))
}

// describe returns a flag with its value for the log, without secrets.
func describe(set *pflag.Flag) string {
	return "--" + set.Name + "=" + settings.Hide(set, set.Value.String())
}

func (c *Config) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

const (
	electionTimeoutMin = 10 * time.Millisecond // of gatewayd and leased
	electionTimeoutMax = 50 * time.Second      // of etcd
	electionTicksMax   = 1000                  // heartbeats per election timeout, of consensusd
)

// timing reads the heartbeat interval and the election timeout, and derives the daemons' other timeouts from them.
func (c *Config) timing() (problems []error) {
	heartbeat := c.units("heartbeat-interval", time.Millisecond)
	election := c.units("election-timeout", time.Millisecond)
	heartbeatFlag := "--heartbeat-interval=" + c.values["heartbeat-interval"]
	electionFlag := "--election-timeout=" + c.values["election-timeout"]
	if heartbeat == 0 {
		problems = append(problems, errors.New("--heartbeat-interval=0: must be at least 1 millisecond"))
	}
	if election/5 < heartbeat {
		problems = append(problems, fmt.Errorf("%s: should be at least as 5 times as %s", electionFlag, heartbeatFlag))
	}
	if election > electionTimeoutMax {
		problems = append(problems, fmt.Errorf("%s: is too long, and should be set less than %d", electionFlag, electionTimeoutMax.Milliseconds()))
	}
	if problems != nil {
		return problems
	}
	if election < electionTimeoutMin {
		election = electionTimeoutMin
		c.warn("%s is below the minimum; using %v", electionFlag, election)
	}
	if election/heartbeat > electionTicksMax {
		heartbeat = election / electionTicksMax
		c.warn("%s is less than 1/%d of the election timeout; using %v", heartbeatFlag, electionTicksMax, heartbeat)
	}
	c.Consensus.HeartbeatInterval = heartbeat
	c.Consensus.ElectionTimeout = election
	c.Consensus.DiskStallMax = max(c.Consensus.DiskStallMax, election/4)
	c.Lease.Grace = election
	c.Gateway.ElectionTimeout = election
	return nil
}

// storage reads the limits of the log and the store. The daemons validate them.
func (c *Config) storage() {
	c.Consensus.LogTailEntries = c.integer("snapshot-catchup-entries")
	c.Consensus.LearnersMax = int(min(c.integer("max-learners"), math.MaxInt32))
	c.Store.QuotaBytes = max(0, c.integer("quota-backend-bytes")) // a negative quota disables the limit
	c.Store.CompareKeysInterval = max(0, c.duration("corrupt-check-time"))
	c.Lease.AutoCompactionMode = c.values["auto-compaction-mode"]
	c.Lease.AutoCompactionRetention = c.values["auto-compaction-retention"]
	if warning := NormalizeCompaction(&c.Lease); warning != "" {
		c.warn("%s", warning)
	}
}

func (c *Config) tracing() (problems []error) {
	samples := c.integer("distributed-tracing-sampling-rate")
	if c.values["enable-distributed-tracing"] != "true" {
		return problems
	}
	c.Trace = trace.Config{
		Address: c.values["distributed-tracing-address"], PerMillion: int(samples),
		Service: c.values["distributed-tracing-service-name"], Instance: cmp.Or(c.values["distributed-tracing-instance-id"], c.Name),
	}
	if err := c.Trace.Validate(); err != nil {
		problems = append(problems, fmt.Errorf("--distributed-tracing-sampling-rate=%d: must be 0 to 1000000", samples))
	}
	return problems
}
