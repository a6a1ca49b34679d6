package acceptance

import (
	"errors"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

var (
	servingAt     = regexp.MustCompile(`msg=serving .*addr=(?:nats://)?(\S+)`)
	listenDefault = regexp.MustCompile(`--(listen|client-listen|client-addr|listen-client-urls|listen-peer-urls) .*\(default \W*(?:http://)?([^:]*):`)
)

// TestWithoutTLSOnlyThisMachine: no command listens beyond the loopback by itself, and
// daemons that are told to do so without TLS warn.
func TestWithoutTLSOnlyThisMachine(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		// Well-known ports may be taken, so these defaults are read rather than tried.
		for command, flags := range map[string]int{"consensusd": 1, "stored": 1, "leased": 1, "gatewayd": 2, "nats": 1, "up": 1, "member": 2} {
			help, err := tg.Quartet(testContext(t), command, "--help")
			found := listenDefault.FindAllStringSubmatch(help, -1)
			if err != nil || len(found) != flags {
				t.Errorf("%s has the defaults %q: %v", command, found, err)
			}
			for _, f := range found {
				if f[2] != "127.0.0.1" && f[2] != "localhost" {
					t.Errorf("%s --%s is at %q by default", command, f[1], f[2])
				}
			}
		}
		// All four daemons listen for each other by the same code.
		gateway := "gatewayd --consensus=" + tg.address("consensusd-1")
		program := strings.Fields(tg.Processes()[0].Command)[0]
		for line, want := range map[string]struct{ loopback, warning bool }{
			gateway + " --client-listen=127.0.0.1:0":                    {true, false},
			gateway + " --client-listen=127.0.0.1:0 --listen=0.0.0.0:0": {false, true},
			gateway + " --client-listen=0.0.0.0:0":                      {true, true},
			gateway + " --client-listen=0.0.0.0:0 --auto-tls":           {true, false},
			"nats --listen=127.0.0.1:0":                                 {true, false},
			"nats --listen=0.0.0.0:0":                                   {false, true},
		} {
			addr, log := serveBriefly(t, program, strings.Fields(line))
			if addr.IsLoopback() != want.loopback || strings.Contains(log, `WARN msg="listening on a non-loopback address`) != want.warning {
				t.Errorf("%s: want %+v:\n%s", line, want, log)
			}
		}
	}, harness.Split)
}

// serveBriefly stops a daemon once it serves other daemons. It returns the daemon's address and its log.
func serveBriefly(t *testing.T, program string, args []string) (addr netip.Addr, log string) {
	t.Helper()
	child, err := harness.Spawn(exec.Command(program, args...), filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer child.Kill()
	eventually(testContext(t), t, "the daemon serves", func() bool { return child.Exited() || servingAt.MatchString(child.Output()) })
	err = errors.Join(child.Signal(syscall.SIGTERM), child.Wait(testContext(t)))
	log = child.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, log)
	}
	return netip.MustParseAddrPort(servingAt.FindStringSubmatch(log)[1]).Addr(), log
}
