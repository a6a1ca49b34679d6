package allinone

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/stored"
)

func parseFlags(t *testing.T, cfg daemon.Config, args ...string) {
	t.Helper()
	fs := pflag.NewFlagSet("test", pflag.ContinueOnError)
	cfg.AddFlags(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
}

// defaultConfigs returns the defaults of separate daemons.
func defaultConfigs() assembly.Config {
	return assembly.Config{Store: stored.DefaultConfig(), Gateway: gatewayd.DefaultConfig(), Consensus: consensusd.DefaultConfig()}
}

func inOneProcess(m Memory, members int) assembly.Config {
	c := defaultConfigs()
	m.configureStore(&c.Store, members)
	m.configureGateway(&c.Gateway, members)
	m.configureConsensus(&c.Consensus, members)
	return c
}

func inSeparateProcesses(t *testing.T, m Memory, members int) assembly.Config {
	c, flags := defaultConfigs(), m.DaemonFlags(members, members)
	parseFlags(t, &c.Store, flags[daemon.RoleStored]...)
	parseFlags(t, &c.Gateway, flags[daemon.RoleGatewayd]...)
	parseFlags(t, &c.Consensus, flags[daemon.RoleConsensusd]...)
	return c
}

func TestSizeFlagsMeanWhatTheDaemonsFlagsMean(t *testing.T) {
	var m Memory
	args := []string{"--engine-profile=small"}
	for i, f := range m.sizeFlags() {
		args = append(args, fmt.Sprintf("--%s=%dMiB", f.name, 101+i))
	}
	parseFlags(t, &m, args...)
	want := inSeparateProcesses(t, m, 1)
	m.Budget = 512 * mib
	m.limit = m.Budget
	want.Gateway.MemoryLimit = m.limit
	want.Store.MemoryLimit = m.limit
	want.Store.MemoryBudget, want.Gateway.MemoryBudget = 384*mib, 128*mib
	want.Gateway.UnfinishedBytesMax = 256 * mib
	if got := inOneProcess(m, 1); !reflect.DeepEqual(got, want) {
		t.Errorf("in one process:\n%+v\nin separate processes:\n%+v", got, want)
	}
}

func TestZeroMemorySelectsTheDaemonsDefaults(t *testing.T) {
	want := defaultConfigs()
	if got := inSeparateProcesses(t, Memory{}, 3); !reflect.DeepEqual(got, want) {
		t.Errorf("separate processes: got %+v", got)
	}
	want.Gateway.CacheBytes = 0
	if got := inOneProcess(Memory{}, 3); !reflect.DeepEqual(got, want) {
		t.Errorf("one process: got %+v", got)
	}
}

func TestMembersShareTheBudget(t *testing.T) {
	if got, want := inOneProcess(Memory{Budget: 3 * 192 * mib}, 3), inOneProcess(Memory{Budget: 192 * mib}, 1); !reflect.DeepEqual(got, want) {
		t.Errorf("one of three members: %+v\na single member: %+v", got, want)
	}
	// A container's limit can be below the minimum, which the daemons' flags would reject.
	for budget, want := range map[int64][2]int64{1536 * mib: {256 * mib, 128 * mib}, 96 * mib: {64 * mib, 32 * mib}} {
		c := inSeparateProcesses(t, Memory{Budget: budget, limit: budget}, 3)
		if got := [2]int64{c.Store.MemoryBudget, c.Gateway.MemoryBudget}; got != want {
			t.Errorf("of %d bytes, a store and a gateway get %d, want %d", budget, got, want)
		}
	}
}

func TestBudgetWithoutALimitOnlySizesTheGateways(t *testing.T) {
	m := Memory{Budget: 1536 * mib}
	together, separate := inOneProcess(m, 3).Gateway, inSeparateProcesses(t, m, 3).Gateway
	if together.MemoryLimit != 0 || together.UnfinishedBytesMax != 0 || together.UnsentBytesMax != gatewayd.FromBudget {
		t.Errorf("in one process: %+v", together)
	}
	if separate.MemoryBudget != 0 || separate.CacheBytes != 32*mib {
		t.Errorf("in separate processes: %+v", separate)
	}
}

func TestInvalidOverridesAreReportedTogether(t *testing.T) {
	var m Memory
	parseFlags(t, &m, "--keyspace-bytes=256", "--engine-profile=tiny")
	for _, want := range []string{"--keyspace-bytes=256: the minimum is 1MiB", "--engine-profile=tiny"} {
		if err := m.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOrdinaryCachesAreAccepted(t *testing.T) {
	for _, m := range []Memory{{Budget: 96 * mib}, {Budget: 192 * mib, CacheBytes: 64 * mib}} {
		err := m.CheckCache(1)
		if err != nil {
			t.Errorf("%+v: %v", m, err)
		}
	}
	unlimited := Memory{CacheBytes: 4096 * mib}
	if err := unlimited.checkCache(0); err != nil { // CheckCache would find the limit of the test's container
		t.Errorf("%+v: %v", unlimited, err)
	}
	split := Memory{Budget: 768 * mib, CacheBytes: 128 * mib}
	err := split.CheckSeparateCache(1)
	if err != nil {
		t.Errorf("%+v: %v", split, err)
	}
}
