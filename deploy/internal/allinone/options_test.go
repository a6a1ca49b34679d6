package allinone

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// setEveryFlag gives each flag of fs a value other than its default, and returns the values by name.
func setEveryFlag(t *testing.T, fs *pflag.FlagSet) map[string]string {
	byType := map[string]string{"bool": "true", "int": "7", "uint32": "7", "size": "777MiB", "duration": "7m", "string": "small", "stringSlice": `a=1,"b=2,3"`}
	values := map[string]string{}
	fs.VisitAll(func(f *pflag.Flag) {
		err := fs.Set(f.Name, byType[f.Value.Type()])
		if err != nil || f.Value.String() == f.DefValue {
			t.Fatalf("--%s keeps its default: %v", f.Name, err)
		}
		values[f.Name] = f.Value.String()
	})
	delete(values, "memory-budget") // each daemon gets only a share; see TestMembersShareTheBudget
	return values
}

func daemonsByRole(c *assembly.Config) map[string]daemon.Config {
	return map[string]daemon.Config{
		daemon.RoleConsensusd: &c.Consensus, daemon.RoleStored: &c.Store, daemon.RoleLeased: &c.Lease, daemon.RoleGatewayd: &c.Gateway,
	}
}

// checkDaemons checks that some daemon declares each flag of want, and that every such daemon has the wanted value.
func checkDaemons(t *testing.T, c assembly.Config, want map[string]string) {
	t.Helper()
	declared := map[string]bool{}
	for role, config := range daemonsByRole(&c) {
		fs := pflag.NewFlagSet(role, pflag.ContinueOnError)
		config.AddFlags(fs)
		fs.VisitAll(func(f *pflag.Flag) {
			declared[f.Name] = true
			if value, ok := want[f.Name]; ok && f.Value.String() != value {
				t.Errorf("%s has --%s=%s, want %s", role, f.Name, f.Value, value)
			}
		})
	}
	for name := range want {
		if !declared[name] {
			t.Errorf("no daemon declares --%s", name)
		}
	}
}

func TestEveryOptionOfMemberReachesItsDaemon(t *testing.T) {
	fs := pflag.NewFlagSet("member", pflag.ContinueOnError)
	flags := etcdflags.Register(fs)
	var m member
	own := pflag.NewFlagSet("own", pflag.ContinueOnError)
	AddMemberFlags(own, &flags.Daemons)
	m.Memory.AddFlags(own)
	want := setEveryFlag(t, own)
	err := fs.Parse([]string{
		"--data-dir=" + t.TempDir(), "--heartbeat-interval=200", "--election-timeout=3000", "--initial-cluster-token=t", "--max-learners=3",
		"--snapshot-catchup-entries=77", "--strict-reconfig-check=false", "--quota-backend-bytes=1GiB", "--auto-compaction-retention=2h",
	})
	if err != nil {
		t.Fatal(err)
	}
	m.Config, err = flags.Config(nil)
	if err != nil {
		t.Fatal(err)
	}
	c := m.config()

	// The daemons have no flags for these options.
	if !c.Gateway.Fallback || c.Consensus.RejoinToken != want["rejoin-token"] {
		t.Errorf("--prefer-gateways is %v, and --rejoin-token is %q", c.Gateway.Fallback, c.Consensus.RejoinToken)
	}
	if closesPeerPort(m.Config) {
		t.Error("--allow-unauthenticated-peers has no effect")
	}
	delete(want, allowPeersFlag)
	delete(want, "prefer-gateways")
	delete(want, "rejoin-token")
	checkDaemons(t, c, want)

	// etcd's flags, under the daemons' names.
	checkDaemons(t, c, map[string]string{
		"heartbeat-interval": "200", "disk-stall-max": "750ms", "grace": "3s", "cluster-token": "t", "max-learners": "3",
		"log-tail-entries": "77", "strict-reconfig-check": "false", "quota-bytes": "1GiB", "auto-compaction-retention": "2h",
	})
	if c.Consensus.ElectionTimeout != c.Lease.Grace || c.Gateway.ElectionTimeout != c.Lease.Grace {
		t.Errorf("the election timeout is %v in consensusd, and %v in the gateway", c.Consensus.ElectionTimeout, c.Gateway.ElectionTimeout)
	}
}

func TestEveryOptionOfUpReachesItsDaemon(t *testing.T) {
	u := up{
		UpConfig: UpConfig{Members: 1, ClientAddrs: []string{"client"}, Daemons: assembly.DefaultConfig("")},
		members:  []consensusd.Member{{Name: "m1"}},
	}
	fs := pflag.NewFlagSet("up", pflag.ContinueOnError)
	AddUpFlags(fs, &u.Daemons)
	u.Memory.AddFlags(fs)
	want := setEveryFlag(t, fs)

	together := u.memberConfig(u.members[0])
	together.Gateway = u.gatewayConfig(0)
	checkDaemons(t, together, want)

	separate := defaultConfigs()
	for role, config := range daemonsByRole(&separate) {
		parseFlags(t, config, append(SplitArguments(fs, u.Daemons)[role], u.Memory.DaemonFlags(1, 1)[role]...)...)
	}
	delete(want, "engine") // package split passes it
	checkDaemons(t, separate, want)
}
