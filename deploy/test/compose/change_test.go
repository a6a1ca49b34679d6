package compose

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

var (
	stores  = []string{"stored-1", "stored-2", "stored-3"}
	lessors = []string{"leased-1", "leased-2", "leased-3"}
	// restartStep matches a line in which "make compose" restarts services.
	restartStep = regexp.MustCompile(`(?m)^(Restarting|Replacing|Starting) `)
)

// TestChanges applies each kind of setting with "make compose" while clients write. The command must restart exactly the
// services that read the setting.
func TestChanges(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.set("QUARTET_ENGINE_3", "")
	c.change()
	finish := c.startClients(clientv3.Config{Endpoints: []string{c.addr(balancerPort)}})
	for _, step := range []struct {
		name, value string
		restarts    []string
	}{
		{"QUARTET_CHECK_IGNORE", "NOTHING", nil},
		{"QUARTET_GATEWAYS", "3", nil},
		{"QUARTET_CONSOLE_WRITES", "true", []string{"gatewayd"}},
		{"QUARTET_GATEWAYD_CACHE_BYTES", "64MiB", []string{"gatewayd"}},
		{"QUARTET_AUTO_COMPACTION_RETENTION", "1h", lessors},
		{"QUARTET_ENGINE", "pebble", stores},
		{"QUARTET_ENGINE_2", "badger", stores[1:2]},
		{"QUARTET_LOG_LEVEL", "debug", slices.DeleteFunc(slices.Clone(daemons), func(s string) bool { return s == "nats" })},
	} {
		c.set(step.name, step.value)
		out := c.change(step.restarts...)
		if strings.Contains(out, "Note:") {
			t.Errorf("%s needs no pause, but the command printed:\n%s", step.name, out)
		}
	}
	finish()
	c.watch("the engines of .env, and three gateways", func(v view) bool {
		return len(v.Gateways) == 3 && v.member("m1").Engine+v.member("m2").Engine+v.member("m3").Engine == "pebblebadgerpebble"
	})

	c.compose("kill", "consensusd-1", "consensusd-2", "stored-3", "gatewayd")
	c.set("QUARTET_AUTO_COMPACTION_RETENTION", "2h")
	c.change(append(lessors, "consensusd-1", "consensusd-2", "stored-3", "gatewayd")...)
}

// TestChangeToDefaultTimeout deletes the election timeout. The new gateways must not take the members' previous timeout.
func TestChangeToDefaultTimeout(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.set("QUARTET_ELECTION_TIMEOUT", "2s")
	c.change()
	finish := c.startClients(clientv3.Config{Endpoints: []string{c.addr(balancerPort)}})
	c.set("QUARTET_ELECTION_TIMEOUT", "")
	c.change(append([]string{"gatewayd", "consensusd-1", "consensusd-2", "consensusd-3"}, lessors...)...)
	finish()
}

// TestChangesThatPause changes TLS, auth and the members at once, so the old balancer cannot obtain the status.
func TestChangesThatPause(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.env = append(c.env, patientLogin)
	c.change()
	settings, _, _ := strings.Cut(c.blocks("Enable TLS")[0], "\n")
	c.shell(settings)
	c.set("QUARTET_ROOT_PASSWORD", "change-me")
	c.set("QUARTET_ENGINE_1", "pebble")
	out := c.change("gatewayd", "stored-1", "quartet")
	steps := restartStep.FindAllStringIndex(out, -1)
	first := out[:steps[0][0]]
	if !strings.Contains(first, "TLS or auth cannot avoid a pause") || !strings.Contains(first, "must replace the balancer") {
		t.Errorf("the command did not announce both pauses first:\n%s", out)
	}
	if !strings.HasPrefix(out[steps[len(steps)-1][0]:], "Replacing quartet.") || !strings.Contains(out, "https://"+c.addr(consolePort)) {
		t.Errorf("the command did not end with the balancer and the console's new URL:\n%s", out)
	}

	c.set("QUARTET_ROOT_PASSWORD", "wrong")
	out = c.shell("! make compose")
	if !strings.Contains(out, "authentication failed") || strings.Contains(out, "cluster is healthy.") {
		t.Errorf("with a wrong password, the command printed:\n%s", out)
	}
}

// TestChangesBesideFaults runs the command on a cluster that already has a problem.
func TestChangesBesideFaults(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newClone(t)
	c.set("QUARTET_GATEWAYS", "3")
	override := filepath.Join(c.root, "docker-compose.override.yml")
	quota := "services: {stored-1: &quota {environment: {QUARTET_STORED_QUOTA_BYTES: 1MiB}}, stored-2: *quota, stored-3: *quota}\n"
	c.write(override, quota)
	c.run("make", "compose")

	gateways := strings.Fields(c.run("sh", "-c", `docker ps --format '{{.Names}}' --filter="name=$0.gatewayd" | sort`, c.name))
	c.docker("kill", gateways[0])
	c.set("QUARTET_GATEWAYS", "1")
	c.run("make", "compose")
	left := c.docker("ps", "--all", "--format={{.Names}}", "--filter=name="+c.name+".gatewayd")
	if strings.TrimSpace(left) != gateways[1] {
		t.Errorf("after the kill of the first of %s, scaling down has left %s", gateways, left)
	}

	_, err := c.client(c.addr(balancerPort)).Put(c.ctx, "large", strings.Repeat("x", 950_000))
	c.must(err)
	c.watch("a nearly full quota", func(v view) bool { return strings.Contains(fmt.Sprint(v.Findings), "ticket") })
	c.set("QUARTET_AUTO_COMPACTION_RETENTION", "1h") // the finding must not block the restarts
	c.requireEnding("The cluster is degraded.")

	c.run("sh", "-c", "head -c 500000 /dev/zero | etcdctl put larger || true") // the put that raises the alarm may succeed
	c.watch("the NOSPACE alarm", func(v view) bool { return strings.Contains(fmt.Sprint(v.Findings), "NOSPACE") })
	c.write(override, strings.Replace(quota, "1MiB", "8MiB", 1))
	c.requireEnding("The cluster is healthy.")

	c.run("sh", "-ec", "etcdctl user add root:by-hand; etcdctl user grant-role root root; etcdctl auth enable")
	c.requireEnding("its status is unknown")
	c.set("QUARTET_LOG_LEVEL", "warn")
	c.refuseChange("Set QUARTET_ROOT_PASSWORD")
}

// refuseChange checks that "make compose" fails with a message, and changes no container. It returns the output.
func (c *composed) refuseChange(want string) string {
	c.t.Helper()
	before := c.instances()
	out := c.run("sh", "-c", "! make compose")
	if !strings.Contains(out, want) || !maps.EqualFunc(before, c.instances(), slices.Equal) {
		c.t.Fatalf("want a refusal with %q that changes nothing, got:\n%s", want, out)
	}
	return out
}

func (c *composed) requireEnding(want string) {
	c.t.Helper()
	out := c.run("make", "compose")
	if !strings.Contains(out, want) || !strings.Contains(out, "Endpoint") {
		c.t.Errorf("want %q and the summary, got:\n%s", want, out)
	}
}

// change runs "make compose", and returns its output. Of the services that ran before, it must restart exactly those
// given. A plain "up" must then change nothing.
func (c *composed) change(restarts ...string) string {
	c.t.Helper()
	before := c.instances()
	out := c.shell(c.blocks("Change the cluster")[0])
	c.t.Log(out)
	after := c.instances()
	for _, service := range append([]string{"quartet"}, daemons...) {
		gone := slices.ContainsFunc(before[service], func(instance string) bool { return !slices.Contains(after[service], instance) })
		if gone != slices.Contains(restarts, service) {
			c.t.Errorf("want restarts of only %s, but %s went from %s to %s", restarts, service, before[service], after[service])
		}
	}
	for _, want := range []string{"The cluster is healthy.", "://" + c.addr(balancerPort), "://" + c.addr(consolePort), "Try "} {
		if !strings.Contains(out, want) || strings.Contains(strings.ToLower(out), "deprecated") {
			c.t.Errorf("want %q and no deprecation warning", want)
		}
	}
	ids := c.compose("ps", "--all", "--quiet")
	c.compose("up", "--detach")
	for service, instances := range c.instances() {
		if !slices.Equal(instances, after[service]) {
			c.t.Errorf("a plain up has restarted %s", service)
		}
	}
	if c.compose("ps", "--all", "--quiet") != ids {
		c.t.Error("a plain up has replaced a container")
	}
	return out
}

// instances returns the ID and the start time of each container of the daemons and the balancer, by service.
func (c *composed) instances() map[string][]string {
	all := make(map[string][]string)
	for _, service := range append([]string{"quartet"}, daemons...) {
		for _, id := range c.containers(service) {
			all[service] = append(all[service], id+c.docker("inspect", "--format={{.State.StartedAt}}", id))
		}
	}
	return all
}
