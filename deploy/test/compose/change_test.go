package compose

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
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
// services that read the setting. It must also apply a change to a cluster that has lost its quorum.
func TestChanges(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.set("QUARTET_ENGINE_3", "")
	c.set("QUARTET_ELECTION_TIMEOUT", "2s")
	c.change()
	finish := c.startClients(clientv3.Config{Endpoints: []string{c.addr(balancerPort)}})
	for _, step := range []struct {
		name, value string
		restarts    []string
	}{
		{"QUARTET_CHECK_IGNORE", "NOTHING", nil},
		// The new gateway must not take the members' previous timeout.
		{"QUARTET_ELECTION_TIMEOUT", "", append([]string{"gatewayd", "consensusd-1", "consensusd-2", "consensusd-3"}, lessors...)},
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
	c.set("QUARTET_AUTO_COMPACTION_RETENTION", "2s")
	c.change(append(lessors, "consensusd-1", "consensusd-2", "stored-3", "gatewayd")...)
	c.requireCompaction(balancerPort)
}

// requireCompaction writes a key, and waits until the automatic compaction has removed the first revision.
func (c *composed) requireCompaction(port int) {
	cl := c.client(c.addr(port))
	c.put(cl, "compacted")
	c.eventually("revision 1 is compacted", func() bool {
		_, err := cl.Get(c.ctx, "compose", clientv3.WithRev(1))
		return errors.Is(err, rpctypes.ErrCompacted)
	})
}

// TestChangesThatPause applies the changes that must announce a pause.
func TestChangesThatPause(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.env = append(c.env, patientLogin)
	c.set("QUARTET_GATEWAYD_CORS", "https://app.example")
	c.set("QUARTET_GATEWAYD_HOST_WHITELIST", "127.0.0.1,db.example")
	c.change()
	c.shell("etcdctl put /a/key first; etcdctl put /b/key second; etcdctl put /other third")
	c.set("QUARTET_GATEWAYD_CACHE_PREFIXES", "/a/,/b/") // the next change applies these too
	c.set("QUARTET_GATEWAYD_MAX_STALENESS", "1h")
	c.step("removed guards", c.removeGuards)
	c.step("cached prefixes", c.readWithoutMembers)
	c.step("TLS and auth", c.protectAtOnce)
}

// removeGuards starts with a gateway that allows one web page and one name, and removes both settings.
func (c *composed) removeGuards() {
	curl := "curl --silent --fail --noproxy '*' "
	page := curl + "--header 'Origin: https://app.example' --data {} http://" + c.addr(balancerPort) + "/v3/auth/status"
	console := func(host string) string {
		return curl + "--header 'Accept-Language: en' --header 'Host: " + host + "' http://" + c.addr(consolePort) + "/api/tree"
	}
	c.shell(page)
	c.shell(console("db.example"))

	c.set("QUARTET_GATEWAYD_CORS", "")
	c.set("QUARTET_GATEWAYD_HOST_WHITELIST", "")
	out := c.change("gatewayd")
	if !strings.Contains(out, "the gateways lose a guard") {
		c.t.Errorf("the command did not announce the pause:\n%s", out)
	}
	c.shell("! " + page)
	c.shell("! " + console("db.example"))
	c.shell(console("quartet:2378"))
	c.shell(console("localhost:2378"))
}

// readWithoutMembers stops all members for a while. The gateway must then serve the cached prefixes, and no other key.
func (c *composed) readWithoutMembers() {
	const get = "etcdctl get --consistency=s --print-value-only "
	c.shell(get + "/a/key; " + get + "/b/key; " + get + "/other")
	members := append([]string{"consensusd-1", "consensusd-2", "consensusd-3"}, stores...)
	c.compose(append([]string{"kill"}, members...)...)
	c.shell("! " + get + "/other") // when this read has timed out, the gateway has noticed the outage
	if got := c.shell(get + "/a/key; " + get + "/b/key"); got != "first\nsecond\n" {
		c.t.Errorf("without the members, the reads printed:\n%s", got)
	}
	for _, service := range members {
		c.docker("start", c.container(service))
	}
	c.watch("three healthy members", func(v view) bool { return v.healthy() == 3 })
}

// protectAtOnce changes TLS, auth and a member in one run, so the old balancer cannot obtain the status.
func (c *composed) protectAtOnce() {
	settings, _, _ := strings.Cut(c.blocks("Enable TLS")[0], "\n")
	c.shell(settings)
	c.set("QUARTET_ROOT_PASSWORD", "change-me")
	c.set("QUARTET_ENGINE_1", "pebble")
	out := c.change("gatewayd", "stored-1", "quartet")
	steps := restartStep.FindAllStringIndex(out, -1)
	first := out[:steps[0][0]]
	if !strings.Contains(first, "TLS or auth cannot avoid a pause") || !strings.Contains(first, "must replace the balancer") {
		c.t.Errorf("the command did not announce both pauses first:\n%s", out)
	}
	if !strings.HasPrefix(out[steps[len(steps)-1][0]:], "Replacing quartet.") || !strings.Contains(out, "https://"+c.addr(consolePort)) {
		c.t.Errorf("the command did not end with the balancer and the console's new URL:\n%s", out)
	}

	c.set("QUARTET_ROOT_PASSWORD", "wrong")
	out = c.shell("! make compose")
	if !strings.Contains(out, "authentication failed") || strings.Contains(out, "cluster is healthy.") {
		c.t.Errorf("with a wrong password, the command printed:\n%s", out)
	}
}

// TestChangesBesideFaults runs the command on a cluster that already has a problem, or whose last change was interrupted.
func TestChangesBesideFaults(t *testing.T) {
	tier.Compose.Require(t)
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
	c.set("QUARTET_ENGINE", "pebble")
	if out := c.interruptAt("Restarting"); !strings.Contains(out, "Repeat the command to finish") {
		t.Errorf("after Ctrl-C, the command printed:\n%s", out)
	}
	c.requireEnding("The cluster is healthy.")
	c.watch("three stores with Pebble", func(v view) bool {
		return v.healthy() == 3 && !slices.ContainsFunc(v.Members, func(m member) bool { return m.Engine != "pebble" })
	})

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
	ids := c.allContainers()
	c.compose("up", "--detach")
	for service, instances := range c.instances() {
		if !slices.Equal(instances, after[service]) {
			c.t.Errorf("a plain up has restarted %s", service)
		}
	}
	if c.allContainers() != ids {
		c.t.Error("a plain up has replaced a container")
	}
	return out
}

// instances returns the ID and the start time of each container of the daemons and the balancer, by service.
func (c *composed) instances() map[string][]string {
	all := make(map[string][]string)
	ids := strings.Fields(c.allContainers())
	if len(ids) == 0 {
		return all
	}
	const format = `--format={{index .Config.Labels "com.docker.compose.service"}} {{.Id}} {{.State.StartedAt}}`
	for line := range strings.Lines(c.docker(append([]string{"inspect", format}, ids...)...)) {
		service, instance, _ := strings.Cut(line, " ")
		if service == "quartet" || slices.Contains(daemons, service) {
			all[service] = append(all[service], instance)
			slices.Sort(all[service])
		}
	}
	return all
}
