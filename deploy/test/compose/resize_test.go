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
	tier.Long.Require(t)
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

// TestResizeAfterAStop covers the sizes that a running cluster does not pass through.
func TestResizeAfterAStop(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newClone(t)
	c.resize(5)
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "saved")
	c.run("etcdctl", "snapshot", "save", "backup.db")
	c.put(cl, "not saved")
	c.run("sh", "-ec", strings.ReplaceAll(c.blocks("Restore")[1], "docker compose", strings.Join(c.program, " ")))
	c.resize(5)
	if got := c.run("etcdctl", "get", "compose", "--print-value-only"); got != "saved\n" {
		t.Errorf("the restored cluster has %q", got)
	}

	c.compose("down")
	c.resize(3)
}

// TestResizeBesideFaults resizes with a member that is cut off, after an interrupted shrink, and with foreign volumes.
func TestResizeBesideFaults(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newClone(t)
	c.resize(3)
	c.resize(5)
	c.docker("network", "disconnect", c.name+"_daemons", c.container("consensusd-1"))
	c.resize(3)
	c.resize(5)
	c.run("bin/quartet", "member", "remove", "m4", "--endpoints", c.addr(balancerPort)) // as an interrupted shrink does
	c.resize(5)

	// The volumes of m4 and m5 outlive their cluster. The next cluster has the same ID, and would take them for its lost past.
	c.selectMembers(3)
	c.compose("down", "--volumes", "--remove-orphans")
	c.compose("up", "--detach")
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "second cluster")
	c.resize(5)
	if got := c.run("etcdctl", "get", "compose", "--print-value-only"); got != "second cluster\n" {
		t.Errorf("the grown cluster has %q", got)
	}
	files := c.dataFiles(c.container("consensusd-4"))
	if copies := regexp.MustCompile(`(?m)^data/restore.replaced-[^/]+/$`).FindAllString(files, -1); len(copies) != 3 {
		t.Errorf("m4 has left its cluster three times, but its volume has:\n%s", files)
	}
}

// TestStartBesideLeftMembers deletes the volumes of only three of five members. The other two then block a new cluster,
// so the command must say how to set their data aside.
func TestStartBesideLeftMembers(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newClone(t)
	c.resize(5)
	c.put(c.client(c.addr(balancerPort)), "first cluster")
	c.selectMembers(3)
	c.compose("down", "--volumes", "--remove-orphans")
	c.selectMembers(5)
	out := c.run("sh", "-c", "! make compose")
	remedy := regexp.MustCompile(`docker.compose down .*`).FindString(out)
	if remedy == "" {
		t.Fatalf("the command printed:\n%s", out)
	}
	c.selectMembers(3)
	c.run("sh", "-c", remedy)
	c.resize(5)
	if files := c.dataFiles(c.container("consensusd-4")); !strings.Contains(files, "restore.replaced-") {
		t.Errorf("m4 has lost the data of the first cluster:\n%s", files)
	}
}

// TestShrinkKeepsMemberAtAnotherURL changes the peer URL of m5. The member must keep its containers and its data.
func TestShrinkKeepsMemberAtAnotherURL(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newClone(t)
	c.resize(5)
	list := c.run("etcdctl", "member", "list")
	id := regexp.MustCompile(`(?m)^(\w+), started, m5,`).FindStringSubmatch(list)[1]
	c.run("etcdctl", "member", "update", id, "--peer-urls=https://consensusd-5.:2480")
	daemon := c.container("consensusd-5")
	c.selectMembers(3)
	c.env = append(c.env, "WAIT_SECONDS=120")
	c.t.Log(c.run("make", "compose"))
	if status := c.docker("exec", c.container("quartet"), "quartet", "status"); !strings.HasPrefix(status, "Healthy: 4 members") {
		t.Errorf("want m1 to m3 and m5, got:\n%s", status)
	}
	if files := c.dataFiles(daemon); strings.Contains(files, "restore.replaced-") {
		t.Errorf("the volume of m5 has:\n%s", files)
	}
}

// dataFiles lists the data directory of a container.
func (c *composed) dataFiles(container string) string {
	return c.run("sh", "-c", `docker cp "$0":/data - | tar -t`, container)
}

// selectMembers edits .env as the guide says.
func (c *composed) selectMembers(members int) {
	c.run("sh", "-c", "touch .env; sed -i /COMPOSE_FILE/d .env")
	if members == 5 {
		edit, _, _ := strings.Cut(c.blocks("Grow to five members")[0], "\n")
		c.run("sh", "-c", edit)
	}
}

// resize selects a number of members, and runs "make compose". The cluster must then have that many, and no finding.
func (c *composed) resize(members int) {
	c.t.Helper()
	c.selectMembers(members)
	c.t.Log(c.run("make", "compose"))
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
