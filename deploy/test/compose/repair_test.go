package compose

import (
	"bufio"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestRepairs runs "make compose" on one cluster after faults that it must end, and after changes that it must refuse.
func TestRepairs(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	c.configureNetwork(customSubnet + customOption + "name: " + c.name + "-custom")
	c.requireEnding("The cluster is healthy.")
	c.step("paused and disconnected containers", c.repairFaults)
	c.step("no gateways", func() {
		c.set("QUARTET_GATEWAYS", "0")
		c.refuseChange("QUARTET_GATEWAYS")
		c.set("QUARTET_GATEWAYS", "1")
	})
	c.step("changed networks", c.changeNetwork)
}

// repairFaults pauses containers, and disconnects them from networks with a custom and a default name. "make compose" must
// end these faults without a restart.
func (c *composed) repairFaults() {
	before := c.instances()
	daemons := c.name + "-custom"
	c.compose("pause", "consensusd-1", "gatewayd")
	c.docker("network", "disconnect", daemons, c.container("consensusd-2"))
	c.docker("network", "disconnect", daemons, c.container("consensusd-3"))
	c.docker("network", "connect", daemons, c.container("consensusd-3")) // without its name
	c.docker("network", "disconnect", c.name+"_bus", c.container("stored-1"))
	out := c.run("make", "compose")
	if strings.Count(out, "Unpausing") != 2 || strings.Count(out, "Reconnecting") != 3 || !strings.Contains(out, "The cluster is healthy.") {
		c.t.Errorf("the command printed:\n%s", out)
	}
	c.compose("pause")
	c.requireEnding("The cluster is healthy.")
	if !maps.EqualFunc(before, c.instances(), slices.Equal) {
		c.t.Error("a container has restarted")
	}
}

// repairCompact disconnects compact members from their peers. "make compose" may restart only a member that its
// peers cannot find.
func (c *composed) repairCompact() {
	args := "ARGS=" + strings.Join(compactMembers, " ")
	peers := c.name + "_peers"
	startedAt := func(member string) string {
		return c.docker("inspect", "--format={{.State.StartedAt}}", c.container(member))
	}
	repair := func(want ...string) {
		before := make(map[string]string)
		for _, member := range compactMembers {
			before[member] = startedAt(member)
		}
		if out := c.run("make", "compose", args); !strings.Contains(out, "The compact cluster is healthy.") {
			c.t.Errorf("the command printed:\n%s", out)
		}
		for member, at := range before {
			if restarted := startedAt(member) != at; restarted != slices.Contains(want, member) {
				c.t.Errorf("want restarts of only %s, but %s has restarted: %v", want, member, restarted)
			}
		}
	}

	// The user has reconnected a member with the name that its peers look up.
	c.docker("network", "disconnect", peers, c.container("member-1"))
	c.docker("network", "connect", "--alias=member-1.peers.internal", peers, c.container("member-1"))
	c.docker("restart", c.container("member-1"))
	repair()

	c.docker("network", "disconnect", peers, c.container("member-2"))
	c.docker("network", "disconnect", peers, c.container("member-3"))
	c.docker("network", "connect", peers, c.container("member-3")) // without its name
	repair("member-2", "member-3")
}

// interruptAt runs "make compose", and sends SIGINT to all its processes once it has printed a text. It returns the output.
func (c *composed) interruptAt(text string) string {
	c.t.Helper()
	// A test that runs in the background would pass on an ignored SIGINT.
	cmd := exec.CommandContext(c.ctx, "env", "--default-signal=INT", "sh", "-c", "exec make compose 2>&1")
	cmd.Dir = c.root
	cmd.Env = c.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pipe, err := cmd.StdoutPipe()
	c.must(err)
	c.must(cmd.Start())
	var out strings.Builder
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		if strings.Contains(lines.Text(), text) && !strings.Contains(out.String(), text) {
			c.must(syscall.Kill(-cmd.Process.Pid, syscall.SIGINT))
		}
		fmt.Fprintln(&out, lines.Text())
	}
	if cmd.Wait() == nil {
		c.t.Fatalf("the command has finished:\n%s", &out)
	}
	return out.String()
}

// TestChangeOfADependency changes a service of the user on which all members depend. Compose 2.26 would replace them with it.
func TestChangeOfADependency(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	apply := func(port int) {
		c.write(filepath.Join(c.root, "docker-compose.override.yml"), fmt.Sprintf(`services:
  own: {image: %q, command: [nats, "--listen=127.0.0.1:%d"], depends_on: [certs]}
  consensusd-1: &own {depends_on: {own: {condition: service_started}}}
  consensusd-2: *own
  consensusd-3: *own
`, c.image, port))
		t.Log(c.run("make", "compose"))
	}
	apply(4222)
	before := c.instances()
	apply(4223)
	if !maps.EqualFunc(before, c.instances(), slices.Equal) {
		t.Error("a container of the cluster has restarted")
	}
}
