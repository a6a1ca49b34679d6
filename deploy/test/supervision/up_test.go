package supervision

import (
	"net"
	"os/exec"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// All starts use one directory, so the log of gatewayd already has another error at the last start.
func TestSplitShowsWhyADaemonCannotStart(t *testing.T) {
	t.Parallel()
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer busy.Close()
	dir, command := t.TempDir(), up(t, "--split", "--members=1")
	for _, c := range []struct{ format, variable, value, want string }{
		{"text", "QUARTET_CONSENSUSD_ELECTION_TIMEOUT", "1", `err="--election-timeout=1ms: must be`}, // the first of two lines
		{"json", "QUARTET_GATEWAYD_CONFIG_FILE", "absent.yaml", `"error":"--config-file: open absent.yaml`},
		{"json", "QUARTET_GATEWAYD_CONSOLE_LISTEN", busy.Addr().String(), "address already in use"}, // a log record
	} {
		t.Run(c.variable, func(t *testing.T) {
			s := start(t, dir, inShell(c.variable+"="+c.value, command, "--log-format="+c.format)...)
			s.waitForOutput("will not be restarted")
			stop(s)
			if got := s.Output(); !strings.Contains(got, c.want) || strings.Contains(got, "absent") != strings.Contains(c.want, "absent") {
				t.Errorf("want only the error %q, got:\n%s", c.want, got)
			}
		})
	}
}

func TestMemberAddRefusesOnlyAClusterInOneProcess(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		split   string
		members int
	}{{"--split=false", 1}, {"--split=true", 2}} {
		t.Run(c.split, func(t *testing.T) {
			first := freePorts(t, 2)
			client := ports.Loopback(first)
			s := start(t, t.TempDir(), program, "up", c.split, "--members=1", "--console-addr=", "--client-addr="+client)
			s.expect("READY=1")
			out, err := exec.Command(program, "member", "add", "m2", "--learner", "--peer-urls=http://"+ports.Loopback(first+1), "--endpoints="+client).CombinedOutput()
			if refuses := c.members == 1; refuses != (err != nil) || refuses != strings.Contains(string(out), "quartet up --members") {
				t.Errorf("got %v: %s", err, out)
			}
			list, err := exec.Command(program, "member", "list", client).CombinedOutput()
			if err != nil || strings.Count(string(list), "\n") != 1+c.members {
				t.Errorf("want %d members, got %v:\n%s", c.members, err, list)
			}
			stop(s)
		})
	}
}
