package cli

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

func TestBenchReadsTheEndpointsVariableOnlyWithoutTargets(t *testing.T) {
	for _, c := range []struct{ variable, args, want string }{
		{"", "", "[]"},
		{"a:1,b:1", "", "[a:1,b:1]"},
		{"a:1", "--endpoints=c:1", "[c:1]"},
		{"a:1", "--targets=compact", "[]"},
		{"a:1", "--targets=", "[]"},
		{"a:1", "--compare-engines=all", "[]"},
	} {
		t.Setenv("QUARTET_ENDPOINTS", c.variable)
		cmd := benchCommand()
		err := errors.Join(cmd.ParseFlags(strings.Fields(c.args)), cmd.PreRunE(cmd, nil))
		got := cmd.Flag("endpoints").Value.String()
		if err != nil || got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
}

func TestBenchChecksEnginesBeforeAnyStart(t *testing.T) {
	const accepted = "absent-directory"
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), accepted)) // a run that passes the check fails here
	for args, want := range map[string]string{
		"--compare-engines=badger,rocks":                 `--compare-engines "rocks": use one of [badger pebble memory all]`,
		"--targets=compact --engine=badger,rocks":        `--engine "rocks": use one of [badger pebble memory]`,
		"--compare-engines=all --engine=pebble":          "[compare-engines engine]",
		"--compare-engines=Pebble,memory":                accepted,
		"--compare-engines=all --endpoints=a:1":          "[compare-engines endpoints]",
		"--targets=etcd34 --engine=rocks":                accepted,
		"--compare-engines=rocks --quartet-binary=other": accepted,
	} {
		if _, out := execute(t.Context(), strings.Fields("quartet bench "+args)...); !strings.Contains(out, want) {
			t.Errorf("%s: got %s, want %s", args, out, want)
		}
	}
}

// The user may only use the prefix, so a workload that reads or writes another key fails.
func TestBenchAsAUserOfThePrefix(t *testing.T) {
	tier.Slow.Require(t)
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	bins := harness.NewBinaries(t.TempDir())
	cluster, err := harness.Start(ctx, harness.Options{Kind: harness.Compact, Members: 1, Binaries: bins, MutualTLS: true})
	check(nil, err)
	defer cluster.Close()
	program, err := bins.Of(ctx, harness.Compact)
	check(nil, err)
	client, err := cluster.Client()
	check(nil, err)
	defer client.Close()
	for _, name := range []string{"root", "tester"} {
		check(client.RoleAdd(ctx, name))
		check(client.UserAdd(ctx, name, "secret"))
		check(client.UserGrantRole(ctx, name, name))
	}
	check(client.RoleGrantPermission(ctx, "tester", "/t/", "/t0", clientv3.PermissionType(clientv3.PermReadWrite)))
	check(client.AuthEnable(ctx))

	t.Setenv("QUARTET_ENDPOINTS", cluster.Endpoints()[0])
	t.Setenv("QUARTET_CACERT", filepath.Join(cluster.Dir(), "certs", "ca.crt"))
	t.Setenv("QUARTET_CERT", filepath.Join(cluster.Dir(), "certs", "member.crt"))
	t.Setenv("QUARTET_KEY", filepath.Join(cluster.Dir(), "certs", "member.key"))
	t.Setenv("QUARTET_USER", "root:secret")
	flags := addClientFlags(command().Flags())
	root, err := flags.connect()
	check(nil, err)
	defer root.Close()
	remaining := func() (keys int64, leases int) {
		counted, err := root.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
		check(nil, err)
		listed, err := root.Leases(ctx)
		check(nil, err)
		return counted.Count, len(listed.Leases)
	}
	expectClean := func(after any) {
		keys, leases := remaining()
		if keys > 0 || leases > 0 {
			t.Fatalf("%v: %d keys and %d leases remain", after, keys, leases)
		}
	}

	const bench = "bench --user=tester:secret --prefix=/t/ --conns=2 --clients=50 --total=20 --keys=100 --watchers=2 "
	for args, want := range map[string]string{
		"":                                     "| lease keep-alive |",
		"--workloads=txn-64,stm,watch-past":    "| watch of past events",
		"--user=tester:wrong":                  "authentication failed",
		"--prefix=/other/":                     "permission denied",
		"--workloads=put --value-size=2000000": "too large",
		"--endpoints=https://" + closedAddress(t): "connection refused",
	} {
		_, out := execute(ctx, strings.Fields("quartet "+bench+args)...)
		if !strings.Contains(out, want) || strings.Contains(out, "could not clean up") {
			t.Errorf("%s: got %s, want %s", args, out, want)
		}
		expectClean(args)
	}

	for _, signal := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		cmd := exec.CommandContext(ctx, program, strings.Fields(bench+"--keys=1000000 --total=0 --duration=2s --workloads=keep-alive"+strings.Repeat(",put", 100))...)
		log, err := cmd.StderrPipe()
		check(nil, err)
		check(nil, cmd.Start())
		for lines := bufio.NewScanner(log); !strings.Contains(lines.Text(), "workload=keep-alive"); {
			if !lines.Scan() {
				t.Fatal("the benchmark has ended")
			}
		}
		for keys, _ := remaining(); keys < 10; keys, _ = remaining() {
			check(nil, clock.Sleep(ctx, 10*time.Millisecond))
		}
		check(nil, log.Close()) // as when Ctrl-C ends a pipeline
		check(nil, cmd.Process.Signal(signal))
		if cmd.Wait() == nil {
			t.Errorf("%v: the benchmark reports success", signal)
		}
		expectClean(signal)
	}
}
