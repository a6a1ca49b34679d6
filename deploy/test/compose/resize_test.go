package compose

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// resizeValues values of 1 MB make a new member copy a store, instead of replaying the log.
const resizeValues = 100

// TestResize grows and shrinks a cluster with auth while clients write. Only the old members' consensusd may restart.
func TestResize(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	c.set("QUARTET_ROOT_PASSWORD", "change-me")
	c.run("make", "compose")
	root := clientv3.Config{Endpoints: []string{c.addr(balancerPort)}, Username: "root", Password: "change-me", DialTimeout: writeWithin}
	cl, err := clientv3.New(root)
	c.must(err)
	defer cl.Close()
	for i := range resizeValues {
		_, err = cl.Put(c.ctx, fmt.Sprint("large/", i), strings.Repeat("x", 1_000_000))
		c.must(err)
	}
	before := c.instances()
	finish := c.startClients(root)
	c.resize(5)
	c.resize(3)
	c.docker("volume", "inspect", c.name+"_consensus-4", c.name+"_store-5")
	c.resize(5)
	// The members that leave are down, so they do not learn of their removal.
	c.compose("kill", "consensusd-4", "consensusd-5")
	c.resize(3)
	c.resize(5)
	finish()
	for service, instances := range c.instances() {
		if !strings.HasPrefix(service, "consensusd") && !slices.Equal(instances, before[service]) {
			t.Errorf("%s has restarted", service)
		}
	}

	c.compose("kill", "consensusd-1", "consensusd-2", "stored-1", "stored-2", "stored-3")
	c.put(cl, "the new members complete the quorum, and have the only stores")
}

// TestResizeBesideFaults takes a cluster that starts with five members through the mistakes and faults that concern its size.
func TestResizeBesideFaults(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	c.resize(5)
	c.step("start beside left members", c.startBesideLeftMembers)
	c.step("interrupted shrink", c.rejoinAfterRemoval)
	c.step("grow with foreign volumes", c.growWithForeignVolumes)
	c.step("restore", c.restoreFiveMembers)
	c.step("drill", func() {
		out := c.run("make", "drill", "quorum", "HOLD_SECONDS=1")
		if !strings.Contains(out, "consensusd of m1 m2 m3 for") || !strings.Contains(out, "The cluster is healthy") {
			c.t.Errorf("the drill printed:\n%s", out)
		}
	})
	c.step("shrink beside a member at another URL", c.shrinkBesideAnotherURL)
	c.step("shrink after a stop", func() {
		c.resize(5)
		c.compose("down")
		c.resize(3)
	})
}

// startBesideLeftMembers deletes the volumes of only three of five members. The other two then block a new cluster,
// so the command must say how to set their data aside.
func (c *composed) startBesideLeftMembers() {
	c.put(c.client(c.addr(balancerPort)), "first cluster")
	c.selectMembers(3)
	c.compose("down", "--volumes", "--remove-orphans")
	c.selectMembers(5)
	out := c.run("sh", "-c", "! make compose")
	remedy := regexp.MustCompile(`docker.compose down .*`).FindString(out)
	if remedy == "" {
		c.t.Fatalf("the command printed:\n%s", out)
	}
	c.selectMembers(3)
	c.run("sh", "-c", remedy)
	c.resize(5)
	if c.dataSetAside("consensusd-4") != 1 {
		c.t.Error("m4 has lost the data of the first cluster")
	}
}

// growWithForeignVolumes lets the volumes of m4 and m5 outlive their cluster. The next cluster has the same ID, and would
// take them for its lost past.
func (c *composed) growWithForeignVolumes() {
	before := c.dataSetAside("consensusd-4")
	c.selectMembers(3)
	c.compose("down", "--volumes", "--remove-orphans")
	c.compose("up", "--detach")
	c.put(c.client(c.addr(balancerPort)), "next cluster")
	c.resize(5)
	if got := c.run("etcdctl", "get", "compose", "--print-value-only"); got != "next cluster\n" {
		c.t.Errorf("the grown cluster has %q", got)
	}
	if c.dataSetAside("consensusd-4") != before+1 {
		c.t.Error("m4 has lost the data of an earlier cluster")
	}
}

// rejoinAfterRemoval removes m4 as an interrupted shrink does. The member must join again, and keep its earlier data.
func (c *composed) rejoinAfterRemoval() {
	before := c.dataSetAside("consensusd-4")
	c.run("bin/quartet", "member", "remove", "m4", "--endpoints", c.addr(balancerPort))
	c.resize(5)
	if c.dataSetAside("consensusd-4") != before+1 {
		c.t.Error("m4 has lost the data that it had before its removal")
	}
}

func (c *composed) restoreFiveMembers() {
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "saved")
	c.run("etcdctl", "snapshot", "save", "backup.db")
	c.put(cl, "not saved")
	c.run("sh", "-ec", strings.ReplaceAll(c.blocks("Restore")[1], "docker compose", strings.Join(c.program, " ")))
	c.requireSize(5)
	if got := c.run("etcdctl", "get", "compose", "--print-value-only"); got != "saved\n" {
		c.t.Errorf("the restored cluster has %q", got)
	}
}

// shrinkBesideAnotherURL shrinks while m1 is cut off and m5 has another peer URL, so m5 must keep its containers and its
// data. It then gives m5 its URL back.
func (c *composed) shrinkBesideAnotherURL() {
	id := regexp.MustCompile(`(?m)^(\w+), started, m5,`).FindStringSubmatch(c.run("etcdctl", "member", "list"))[1]
	c.run("etcdctl", "member", "update", id, "--peer-urls=https://consensusd-5.:2480")
	before := c.dataSetAside("consensusd-5")
	c.docker("network", "disconnect", c.name+"_daemons", c.container("consensusd-1"))
	c.selectMembers(3)
	c.t.Log(c.run("env", "WAIT_SECONDS=120", "make", "compose"))
	if status := c.docker("exec", c.container("quartet"), "quartet", "status"); !strings.HasPrefix(status, "Healthy: 4 members") {
		c.t.Errorf("want m1 to m3 and m5, got:\n%s", status)
	}
	if c.dataSetAside("consensusd-5") != before || len(c.containers("consensusd-4")) > 0 {
		c.t.Error("the data of m5 was set aside, or m4 has kept its container")
	}
	c.run("etcdctl", "member", "update", id, "--peer-urls=https://consensusd-5:2480")
}

// dataSetAside returns the number of earlier data directories in the volume of a service.
func (c *composed) dataSetAside(service string) int {
	files := c.run("bash", "-o", "pipefail", "-c", `docker cp "$0":/data - | tar -t`, c.container(service))
	return len(regexp.MustCompile(`(?m)^data/restore.replaced-[^/]+/$`).FindAllString(files, -1))
}

// selectMembers edits .env as the guide says.
func (c *composed) selectMembers(members int) {
	c.run("sh", "-c", "touch .env; sed -i /COMPOSE_FILE/d .env")
	if members == 5 {
		edit, _, _ := strings.Cut(c.blocks("Grow to five members")[0], "\n")
		c.run("sh", "-c", edit)
	}
}

// resize selects a number of members, and runs "make compose", which must arrive at that size.
func (c *composed) resize(members int) {
	c.t.Helper()
	c.selectMembers(members)
	c.t.Log(c.run("make", "compose"))
	c.requireSize(members)
}

// requireSize checks that the cluster has that many members, the containers of no others, and no finding.
func (c *composed) requireSize(members int) {
	c.t.Helper()
	verdict, _, _ := strings.Cut(c.docker("exec", c.container("quartet"), "quartet", "status"), "\n")
	if verdict != fmt.Sprintf("Healthy: %d members, 1 gateway", members) {
		c.t.Fatalf("want %d members, got %s", members, verdict)
	}
	for _, service := range []string{"consensusd-4", "stored-4", "leased-5"} {
		if exists := len(c.containers(service)) > 0; exists != (members == 5) {
			c.t.Errorf("with %d members, %s has a container: %v", members, service, exists)
		}
	}
}
