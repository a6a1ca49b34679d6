package supervision

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func isReady(r record) bool { return r.Msg == "ready to serve client requests" }

// isSlowSuccess reports whether r is about a request that succeeded slowly. On a busy machine, that can be any request.
func isSlowSuccess(r record) bool {
	return r.Error == "" && (r.Msg == "apply request took too long" || r.Msg == "request stats")
}

func TestNormalLifecycleNotifiesAndLogsNoWarning(t *testing.T) {
	t.Run("one member", func(t *testing.T) { runQuietly(t, 0, memberCommands(t, 1)...) })
	t.Run("up", func(t *testing.T) { runQuietly(t, 0, up(t)) })
	t.Run("up --split with one member", func(t *testing.T) { runQuietly(t, 5, up(t, "--split", "--members=1")) })
}

func TestNormalLifecycleOfThreeMembersLogsNoWarning(t *testing.T) {
	tier.Release.Require(t)
	t.Run("members", func(t *testing.T) { runQuietly(t, 0, memberCommands(t, 3)...) })
	t.Run("up --split", func(t *testing.T) { runQuietly(t, 13, up(t, "--split")) })
}

// memberCommands returns the command lines of a new cluster.
func memberCommands(t *testing.T, n int) (all [][]string) {
	for _, flags := range members(t, n, "http") {
		all = append(all, member(flags, "--data-dir="+t.TempDir(), "--snapshot-count=5")) // the last flag has no effect
	}
	return all
}

// runQuietly starts and stops the commands twice, and fails on each warning that is not about a slow, successful request.
// children is the number of processes that the commands start.
func runQuietly(t *testing.T, children int, commands ...[]string) {
	dir := t.TempDir()
	var logs []string
	for range 2 {
		var servers []*server
		for _, argv := range commands {
			servers = append(servers, start(t, dir, append(argv, "--log-format=json", "--log-level=info")...))
		}
		for _, s := range servers {
			s.expect("READY=1")
		}
		stop(servers...)
		for _, s := range servers {
			if !slices.ContainsFunc(records(t, s.Output()), isReady) {
				t.Errorf("no ready message in:\n%s", s.Output())
			}
			logs = append(logs, s.Output())
		}
	}
	more, err := filepath.Glob(filepath.Join(dir, "data", "logs", "*.log"))
	if err != nil || len(more) != children {
		t.Fatalf("got the logs %q (%v), want %d", more, err, children)
	}
	for _, path := range more {
		logs = append(logs, read(t, path))
	}
	for _, log := range logs {
		for _, r := range records(t, log) {
			if r.Level != "info" && !isSlowSuccess(r) {
				t.Error(r.line)
			}
		}
	}
}

func TestDaemonsNotify(t *testing.T) {
	t.Parallel()
	dir, first := t.TempDir(), freePorts(t, 5)
	consensus, store, lease := ports.Loopback(first), ports.Loopback(first+1), ports.Loopback(first+2)
	var servers []*server
	for _, args := range [][]string{
		{"nats", "--listen=" + ports.Loopback(first+3)},
		{"consensusd", "--listen=" + consensus, "--name=m1", "--data-dir=consensus", "--member=name=m1,peer=http://" + consensus + ",store=" + store + ",lease=" + lease},
		{"stored", "--listen=" + store, "--data-dir=store", "--member-consensus=" + consensus},
		{"leased", "--listen=" + lease, "--consensus=" + consensus, "--store=" + store},
		{"gatewayd", "--client-listen=" + ports.Loopback(first+4), "--consensus=" + consensus},
	} {
		s := start(t, dir, append([]string{program}, args...)...)
		s.expect("READY=1")
		servers = append(servers, s)
	}
	stop(servers...)
}

func TestMemberWithoutQuorumIsNotReady(t *testing.T) {
	t.Parallel()
	s := start(t, t.TempDir(), member(members(t, 3, "http")[0])...)
	s.waitForOutput("msg=serving")
	stop(s) // fails if READY=1 precedes STOPPING=1
}

func TestProgramNamedEtcdLogsJSON(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	link := filepath.Join(dir, "etcd")
	must(t, os.Symlink(program, link))
	s := start(t, dir, append([]string{link}, append(members(t, 1, "http")[0], "--log-level=DEBUG", "--log-outputs=stderr")...)...)
	s.expect("READY=1")
	stop(s)
	if !slices.ContainsFunc(records(t, s.Output()), func(r record) bool { return r.Level == "debug" }) {
		t.Errorf("no debug record in:\n%s", s.Output())
	}
}

func TestFinalErrorOfMemberIsInEveryOutput(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start(t, dir, member(members(t, 1, "http")[0])...).expect("READY=1")
	second := start(t, dir, member(members(t, 1, "http")[0], "--log-level=fatal", "--log-outputs=stdout,server.log")...)
	second.expectFailure() // the first member has locked the data directory
	for name, log := range map[string]string{"stdout": second.Output(), "server.log": read(t, filepath.Join(dir, "server.log"))} {
		if all := records(t, log); len(all) != 1 || all[0].Level != "fatal" || all[0].Error == "" {
			t.Errorf("%s holds %+v", name, all)
		}
	}
}

func TestFinalErrorIsLogged(t *testing.T) {
	t.Parallel()
	for _, argv := range [][]string{
		{program, "stored", "--log-format=json", "--member-consensus=unix:absent"},
		up(t, "--log-format=json"),
	} {
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
		s := start(t, dir, append(argv, "--log-level=fatal", "--data-dir=file/data")...)
		s.expectFailure()
		if all := records(t, s.Output()); len(all) != 1 || all[0].Level != "fatal" || !strings.Contains(all[0].Error, "not a directory") {
			t.Errorf("%q logged %+v", argv, all)
		}
	}
}
