package compose

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var allDrills = []string{"leader", "partition", "gateway", "quorum", "leases", "compaction"}

// TestDrillRefusesBadInput runs without Docker, so a refusal precedes every change.
func TestDrillRefusesBadInput(t *testing.T) {
	testcache.Disable()
	for args, want := range map[string]string{
		"leader lease":     `There is no drill "lease"`,
		"ARGS=everything":  `There is no drill "everything"`,
		"HOLD_SECONDS=30s": "HOLD_SECONDS=30s: use a number of seconds",
	} {
		cmd := exec.CommandContext(t.Context(), "make", strings.Fields("-f "+repository+"/Makefile drill "+args)...)
		cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+filepath.Join(t.TempDir(), "none"))
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("make drill %s: %v, want %q:\n%s", args, err, want, out)
		}
	}
}

// TestDrills runs the drills on the default cluster.
func TestDrills(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	c.env = append(c.env, "HOLD_SECONDS=2")
	c.run("make", "compose")
	c.step("worker", c.drillWorker)
	c.step("interruptions", c.interruptDrills)
	c.step("refusals", c.refuseDrills)
}

// drillWorker shows that the example worker survives the default drills, and notices the two that destroy data.
func (c *composed) drillWorker() {
	term := c.openTerminal()
	printed := func(line string) {
		c.eventually("the terminal shows "+line, func() bool { return shows(term.screen(), line) })
	}
	term.enter("(. deploy/goenv.sh && go build -o bin/worker ./deploy/examples/worker)\nbin/worker alpha &\n")
	printed("alpha: leading")
	strangers := c.startStrangers("consensusd-1", "consensusd-2", "consensusd-3", "gatewayd", "quartet")

	term.enter(c.blocks("Run drills")[0] + "bin/etcdctl put /config/greeting survived\n")
	printed("The cluster has recovered from: leader partition gateway.")
	printed(`alpha: /config/greeting is "survived"`)
	// The spare gateway hands the watch over just before the compaction, which must fail the watch all the same.
	term.enter("bin/etcdctl get /workers/alpha | grep running\nmake drill gateway compaction\n")
	printed("alpha: watch: etcdserver: mvcc: required revision has been compacted")

	term.enter("bin/worker beta &\n")
	printed("beta: leading")
	term.enter("make drill leases\n")
	printed("beta: the lease has expired")
	term.enter("bin/etcdctl get /config/greeting | grep survived\n")
	strangers()
}

// startStrangers starts a container for each service in another project. The returned function checks that none has restarted.
func (c *composed) startStrangers(services ...string) (requireUntouched func()) {
	var ids []string
	for _, service := range services {
		id := c.docker("run", "--detach", "--network=none", "--label=com.docker.compose.oneoff=False",
			"--label=com.docker.compose.project="+c.name+"-other", "--label=com.docker.compose.service="+service, c.image, "balancer")
		ids = append(ids, strings.TrimSpace(id))
	}
	c.t.Cleanup(func() { _ = exec.Command("docker", append([]string{"rm", "--force"}, ids...)...).Run() })
	states := func() string {
		return c.docker(append([]string{"inspect", "--format={{.State.Status}} {{.State.StartedAt}}"}, ids...)...)
	}
	before := states()
	return func() {
		after := states()
		if after != before {
			c.t.Errorf("the containers of another project have changed from\n%sto\n%s", before, after)
		}
	}
}

// interruptDrills examines each fault while it lasts, and then interrupts its drill.
func (c *composed) interruptDrills() {
	client := c.client(c.addr(balancerPort))
	gateway := c.container("gatewayd")
	exited := func(n int) func() bool { return func() bool { return len(c.exitedDaemons()) == n } }
	cutOff := func() bool {
		return strings.Count(c.docker("network", "inspect", "--format={{range .Containers}}{{.Name}} {{end}}", c.name+"_daemons"), "consensusd") == 2
	}
	for name, began := range map[string]func() bool{"leader": exited(1), "partition": cutOff, "gateway": exited(1)} {
		c.interruptDrill(pressCtrlC, name, began, func() { c.put(client, "during the drill "+name) })
	}
	c.interruptDrill(cancelJob, "quorum leases", exited(2), func() {
		ctx, cancel := context.WithTimeout(c.ctx, 3*time.Second)
		defer cancel()
		_, err := client.Put(ctx, "compose", "without a quorum")
		if err == nil {
			c.t.Error("a put has succeeded during the drill quorum")
		}
	})
	// This interruption comes before the fault, while the spare gateway starts.
	c.interruptDrill(pressCtrlC, "gateway", func() bool { return len(c.containers("gatewayd")) == 2 }, func() {})
	if left := c.containers("gatewayd"); len(left) != 1 || left[0] != gateway {
		c.t.Errorf("the gateways are %s, want only %s", left, gateway)
	}
}

// refuseDrills checks that no drill begins while a gateway or a member is down. It leaves a store down.
func (c *composed) refuseDrills() {
	c.compose("up", "--no-start", "--no-deps", "--no-recreate", "--scale", "gatewayd=2", "gatewayd")
	if out := c.run("sh", "-c", "! make drill leader"); !strings.Contains(out, "A gateway is not running") {
		c.t.Errorf("a drill has begun while a gateway was down:\n%s", out)
	}
	c.docker("rm", c.container("gatewayd"))
	c.compose("kill", "stored-2")
	out := c.run("sh", "-c", "! make drill leader")
	if !strings.Contains(out, "A drill needs healthy members") || len(c.exitedDaemons()) != 1 {
		c.t.Errorf("a drill has begun while a member was down:\n%s", out)
	}
}

// interruption is a command that runs the drills in its arguments, and the way to interrupt it.
type interruption struct {
	script string
	send   func(pid int) error
}

var (
	// pressCtrlC signals the whole process group, so the reader of the drill's output dies too.
	pressCtrlC = interruption{`set -o pipefail; make drill $0 | cat`, func(pid int) error { return syscall.Kill(-pid, syscall.SIGINT) }}
	// cancelJob signals only make, as a CI system may do.
	cancelJob = interruption{`exec make drill $0`, func(pid int) error { return syscall.Kill(pid, syscall.SIGTERM) }}
)

// interruptDrill starts drills with long faults, calls during once began holds, and interrupts them. They must heal, and fail.
func (c *composed) interruptDrill(how interruption, name string, began func() bool, during func()) {
	c.t.Helper()
	var out bytes.Buffer
	cmd := exec.CommandContext(c.ctx, "bash", "-c", how.script, name+" HOLD_SECONDS=9999")
	cmd.WaitDelay = startWithin // a drill that has missed the signal keeps the output open
	cmd.Dir = c.root
	cmd.Env = c.env
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return how.send(cmd.Process.Pid) }
	c.must(cmd.Start())
	defer func() {
		if c.t.Failed() {
			_ = cmd.Cancel() // the drill may have ended
			_ = cmd.Wait()
			c.t.Logf("the drill %s printed:\n%s", name, &out)
		}
	}()
	c.within(startWithin, "the drill "+name+" begins", began)
	during()
	c.must(cmd.Cancel())
	err := cmd.Wait()
	if _, failed := errors.AsType[*exec.ExitError](err); !failed || len(c.exitedDaemons()) > 0 {
		c.t.Fatalf("the interrupted drill %s ends with %v, and leaves %s down", name, err, c.exitedDaemons())
	}
	c.compose("exec", "-T", "quartet", "quartet", "status", "--wait=2m")
}

// exitedDaemons returns the services of the containers that were killed.
func (c *composed) exitedDaemons() []string {
	return strings.Fields(c.docker("ps", "--all", "--filter=label=com.docker.compose.project="+c.name, "--filter=exited=137",
		"--filter=status=exited", `--format={{.Label "com.docker.compose.service"}}`))
}
