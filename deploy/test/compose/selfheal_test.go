package compose

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/clock"
)

// healingHeading starts the section of the guide that has one block of commands for each deployment mode.
const healingHeading = "### Delete a member's volumes"

// TestMemberWithoutVolumesHeals runs the guide's commands that remove m2 with its volumes.
func TestMemberWithoutVolumesHeals(t *testing.T) {
	tier.Compose.Require(t)
	guide, err := os.ReadFile("../../docs/getting-started.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(guide), healingHeading)
	blocks := strings.Split(section, "```")
	for _, mode := range []struct{ name, block, services, healthy string }{
		{"default", blocks[1], "", "consensusd-2 stored-2 leased-2 gatewayd"},
		{"compact", blocks[3], "member-1 member-2 member-3", "member-1 member-2 member-3"},
	} {
		t.Run(mode.name, func(t *testing.T) {
			c := newComposed(t)
			c.run("deploy/docker/build.sh", c.image)
			c.compose(strings.Fields("up --detach " + mode.services)...)
			cl := c.client(c.endpoints(gatewaysMax)...)
			c.put(cl, "started")
			old := c.waitReplaced(cl, 0)
			script := strings.NewReplacer("docker compose", strings.Join(c.program, " ")+" --project-name "+c.name, "quartet_", c.name+"_")
			c.run("sh", "-ec", script.Replace(strings.TrimPrefix(mode.block, "sh")))
			c.waitReplaced(cl, old)
			for service := range strings.FieldsSeq(mode.healthy) {
				c.waitHealthy(service)
			}
			if got, err := cl.Get(c.ctx, "compose"); err != nil || got.Count != 1 {
				t.Fatalf("reading the key from before the removal: %v, %v", got, err)
			}
			c.put(cl, "healed")
		})
	}
}

// waitReplaced waits until the cluster has three members, of which m2 votes under an ID other than old.
// It returns that ID.
func (c *composed) waitReplaced(cl *clientv3.Client, old uint64) uint64 {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, writeWithin)
	defer cancel()
	for {
		list, err := cl.MemberList(ctx)
		if err == nil && len(list.Members) == 3 {
			if i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name == "m2" && m.ID != old && !m.IsLearner }); i >= 0 {
				return list.Members[i].ID
			}
		}
		if clock.Sleep(ctx, 100*time.Millisecond) != nil {
			c.t.Fatalf("m2 does not vote under a new ID: %v, %v", list, err)
		}
	}
}
