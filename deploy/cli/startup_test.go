package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// serves stands for the exit status of a process that starts and serves.
const serves = -2

// startCase is a configuration and etcd's reaction to it. The words CLIENT, PEER and OTHER stand for
// loopback addresses.
type startCase struct {
	oracle          harness.Kind
	env, args, file string
	status          int
}

var startCases = []startCase{
	{oracle: harness.Etcd37, args: "-name add -max-txn-ops 0x10 -enable-pprof=T -v --peer-election-timeout=5 --feature-gates=InitialCorruptCheck=true", status: serves},
	{oracle: harness.Etcd37, args: "--watch-progress-notify-interval=1ms --grpc-keepalive-timeout=1ms --bcrypt-cost=99 --max-request-bytes=52428800", status: serves},
	{oracle: harness.Etcd37, args: "--grpc-keepalive-min-time=0 --grpc-keepalive-interval=0 --auth-token-ttl=0 --max-concurrent-streams=0 --max-txn-ops=0 --max-learners=0 --snapshot-catchup-entries=0", status: serves},
	{oracle: harness.Etcd37, args: "--heartbeat-interval=1 --election-timeout=1500 --auto-compaction-mode=revision --auto-compaction-retention=1h --auth-token=", status: serves},
	{oracle: harness.Etcd37, args: "--heartbeat-interval=3000 --election-timeout=15000 --cert-file=absent --self-signed-cert-validity=0 --metrics=none", status: serves},
	{oracle: harness.Etcd37, args: "--force-new-cluster", status: serves},
	{oracle: harness.Etcd37, args: "--auto-tls --listen-client-urls=http://CLIENT,https://CLIENT", status: serves},
	{oracle: harness.Etcd37, env: "ETCD_VERSION=3.7.0 ETCD_PORT=tcp://CLIENT ETCD_ENABLE_V2=no ETCD_WAL_DIR=", status: serves},
	{oracle: harness.Etcd37, file: "Name: a\nenable-pprof: yes\nauth-token:\nquota-backend-bytes: 1e+9\nunknown: [{a: b}]\nmax-wals: 1\nmax-wals: 2\n", status: serves},
	{oracle: harness.Etcd34, env: "ETCD_PROXY=off ETCD_ENABLE_V2=true", args: "--experimental-backend-bbolt-freelist-type=map --auto-compaction-mode=", status: serves},
	{oracle: harness.Etcd34, file: "name: a\ndiscovery:\ndiscovery-fallback: proxy\nproxy: 'off'\nproxy-read-timeout: 0\nenable-v2: off\ninitial-cluster: default=http://localhost:2380\n", status: serves},

	{oracle: harness.Etcd37, args: "-no-such-flag", status: 2},
	{oracle: harness.Etcd37, args: "--name", status: 2},
	{oracle: harness.Etcd37, args: "--enable-pprof=maybe", status: 2},
	{oracle: harness.Etcd37, args: "--heartbeat-interval=100ms", status: 2},
	{oracle: harness.Etcd37, args: "--snapshot-count=-1", status: 2},
	{oracle: harness.Etcd37, args: "--grpc-keepalive-interval=5", status: 2},
	{oracle: harness.Etcd37, args: "--listen-metrics-urls=OTHER", status: 2},
	{oracle: harness.Etcd37, args: "--initial-cluster-state=old", status: 2},
	{oracle: harness.Etcd37, args: "--feature-gates=Unknown=true", status: 2},

	{oracle: harness.Etcd37, env: "ETCD_HEARTBEAT_INTERVAL=100ms", status: 1},
	{oracle: harness.Etcd37, env: "ETCD_NAME=a", args: "--name=a", status: 1},
	{oracle: harness.Etcd37, file: "heartbeat-interval: 100ms\n", status: 1},
	{oracle: harness.Etcd37, args: "--enable-pprof true", status: 1},
	{oracle: harness.Etcd37, args: "--heartbeat-interval=0", status: 1},
	{oracle: harness.Etcd37, args: "--auto-compaction-retention=2x", status: 1},
	{oracle: harness.Etcd37, args: "--auth-token=none", status: 1},
	{oracle: harness.Etcd37, args: "--auth-token=jwt,sign-method=RS256,priv-key=absent", status: 1},
	{oracle: harness.Etcd37, args: "--initial-cluster-state=existing", status: 1},
	{oracle: harness.Etcd37, args: "--data-dir=/dev/null/data", status: 1},
	{oracle: harness.Etcd37, args: "--listen-metrics-urls=http://PEER", status: 1},
	{oracle: harness.Etcd37, args: "--listen-metrics-urls=http://127.0.0.1:65536", status: 1},
	{oracle: harness.Etcd37, args: "--listen-client-urls=unix://absent/socket", status: 1},
	{oracle: harness.Etcd37, args: "--listen-metrics-urls=https://OTHER --cert-file=absent --key-file=absent", status: 1},
	{oracle: harness.Etcd37, args: "--listen-peer-urls=https://PEER --initial-advertise-peer-urls=https://PEER --peer-cert-file=absent --peer-key-file=absent", status: 1},
}

func (c startCase) String() string { return strings.TrimSpace(c.env + " " + c.args + " " + c.file) }

// prepare returns the complete arguments and variables for a member in dir, and its client address.
func (c startCase) prepare(t *testing.T, dir string) (args, env []string, client string) {
	t.Helper()
	first, err := ports.Free(3)
	if err != nil {
		t.Fatal(err)
	}
	client = ports.Loopback(first)
	fill := strings.NewReplacer("CLIENT", client, "PEER", ports.Loopback(first+1), "OTHER", ports.Loopback(first+2)).Replace
	base := []string{
		"data-dir=data", "listen-client-urls=http://CLIENT", "advertise-client-urls=http://CLIENT",
		"listen-peer-urls=http://PEER", "initial-advertise-peer-urls=http://PEER",
	}
	if c.file == "" {
		name := ""
		if !strings.Contains(c.args, "-name") {
			name = " --name=a"
		}
		// etcd derives the initial cluster only for a name other than the default.
		return strings.Fields(fill("--" + strings.Join(base, " --") + name + " " + c.args)), strings.Fields(fill(c.env)), client
	}
	text := strings.ReplaceAll(strings.Join(base, "\n"), "=", ": ") + "\n" + c.file
	if err := os.WriteFile(filepath.Join(dir, "etcd.yaml"), []byte(fill(text)), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"--config-file=etcd.yaml"}, nil, client
}

// execute runs a command line in this process.
func execute(ctx context.Context, argv ...string) (status int, output string) {
	var out strings.Builder
	root := command()
	args := arguments(root, argv)
	root.SetArgs(args)
	noteRepeatedFlags(root, args)
	root.SetOut(&out)
	root.SetErr(&out)
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil {
		markFailedExport(cmd)
		out.WriteString(err.Error())
	}
	return exitCode(cmd, err), out.String()
}

func TestPrintConfigPredictsTheStart(t *testing.T) {
	for _, c := range slices.Concat(startCases, []startCase{{args: "--engine=other", status: 1}, {args: "--checkpoint-interval=0", status: 1}, {args: "--proxy=on", status: 1},
		{args: "--rejoin-token=a", status: 1}, {args: "--root-password-file=/dev/null", status: 1}, {args: "--peer-cert-file=absent", status: serves}}) {
		t.Run(c.String(), func(t *testing.T) {
			dir := t.TempDir()
			t.Chdir(dir)
			args, env, _ := c.prepare(t, dir)
			for _, assignment := range env {
				name, value, _ := strings.Cut(assignment, "=")
				t.Setenv(name, value)
			}
			status, output := execute(t.Context(), slices.Concat([]string{"/usr/local/bin/etcd", "-print-config"}, args)...)
			if want := max(c.status, 0); status != want {
				t.Errorf("status %d, want %d:\n%s", status, want, output)
			}
			if _, err := os.Stat("data"); err == nil {
				t.Error("the data directory was created")
			}
		})
	}
}

func TestPrintConfigNamesFlagsWithoutEffect(t *testing.T) {
	t.Chdir(t.TempDir())
	status, output := execute(t.Context(), "quartet", "member", "--print-config", "--snapshot-count=7", "--enable-v2")
	if status != 0 || !strings.Contains(output, "# has no effect: --snapshot-count=7\n") || !strings.Contains(output, "warning: the v2 API") {
		t.Errorf("status %d:\n%s", status, output)
	}
}

func TestOneAddressServesHTTPAndHTTPS(t *testing.T) {
	t.Chdir(t.TempDir())
	makePKI(t, "pki")
	args, _, client := startCase{args: "--listen-client-urls=http://CLIENT,https://CLIENT --cert-file=pki/server.crt --key-file=pki/server.key"}.prepare(t, ".")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	defer startMember(t, ctx, args...)()
	putAsAPIServer(t, ctx, "pki", "https://"+client)
	if got := ask(t, ctx, "http://"+client+"/version"); got != http.StatusOK {
		t.Errorf("without TLS: status %d", got)
	}
}

func TestUnknownSubcommandFails(t *testing.T) {
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		if !cmd.HasSubCommands() {
			return
		}
		path := strings.Fields(cmd.CommandPath())[1:]
		for _, prefix := range [][]string{{"quartet"}, {"quartet", "help"}} {
			argv := slices.Concat(prefix, path, []string{"no-such-command"})
			if status, output := execute(t.Context(), argv...); status == 0 || !strings.Contains(output, "no-such-command") {
				t.Errorf("%v: status %d:\n%s", argv, status, output)
			}
		}
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(command())
}

func TestRemovedMemberExitsWithZero(t *testing.T) {
	for name, want := range map[string]int{"member": 0, "consensusd": 1} {
		cmd, _, err := command().Find([]string{name})
		if err != nil {
			t.Fatal(err)
		}
		if got := exitCode(cmd, errors.Join(errs.ErrMemberRemoved)); got != want {
			t.Errorf("%s: status %d, want %d", name, got, want)
		}
	}
}

// TestStartsLikeEtcd runs each case on a real etcd, and on Quartet through a link named etcd.
func TestStartsLikeEtcd(t *testing.T) {
	tier.Etcd.Require(t)
	binaries := harness.NewBinaries(t.TempDir())
	binaries.Fetch = true
	program := func(t *testing.T, kind harness.Kind) string {
		path, err := binaries.Of(t.Context(), kind)
		if errors.Is(err, harness.ErrUnavailable) && os.Getenv("CI") != "true" {
			t.Skip(err)
		} else if err != nil {
			t.Fatal(err)
		}
		return path
	}
	link := filepath.Join(t.TempDir(), "etcd")
	if err := os.Symlink(program(t, harness.Compact), link); err != nil {
		t.Fatal(err)
	}
	for _, c := range startCases {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			for _, path := range []string{link, program(t, c.oracle)} {
				if status, output := c.start(t, path); status != c.status {
					t.Errorf("%s: status %d, want %d:\n%s", path, status, c.status, output)
				}
			}
		})
	}
	t.Run("every flag in etcd's help", func(t *testing.T) {
		member, _, _ := command().Find([]string{"member"})
		for _, kind := range []harness.Kind{harness.Etcd34, harness.Etcd37} {
			help, err := exec.CommandContext(t.Context(), program(t, kind), "--help").CombinedOutput()
			flags := regexp.MustCompile(`(?m)^  --([a-z0-9-]+)`).FindAllStringSubmatch(string(help), -1)
			if err != nil || len(flags) == 0 {
				t.Fatalf("%s --help: %v\n%s", kind, err, help)
			}
			for _, flag := range flags {
				if member.Flags().Lookup(flag[1]) == nil {
					t.Errorf("--%s of %s is unknown", flag[1], kind)
				}
			}
		}
	})
}

// start runs a program until it exits or is healthy.
func (c startCase) start(t *testing.T, program string) (status int, output string) {
	dir := t.TempDir()
	args, env, client := c.prepare(t, dir)
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	cmd.Env = append([]string{"LANG=C"}, env...)
	child, err := harness.Spawn(cmd, filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer child.Kill()
	for deadline := time.Now().Add(2 * time.Minute); !child.Exited(); time.Sleep(50 * time.Millisecond) {
		if isHealthy(client) {
			return serves, child.Output()
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s neither served nor exited:\n%s", program, child.Output())
		}
	}
	return cmd.ProcessState.ExitCode(), child.Output()
}

func isHealthy(addr string) bool {
	client := http.Client{Timeout: time.Second}
	resp, err := client.Get("http://" + addr + "/health")
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return err == nil && strings.Contains(string(body), `"health":"true"`)
}
