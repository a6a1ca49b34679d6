package compose

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestKeptCluster follows the guide through a backup, both restores, auth and TLS.
func TestKeptCluster(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.copyClone()
	backup, restore := c.blocks("Compact and back up"), c.blocks("Restore")
	c.shell(backup[0])
	c.waitHealthy("backup")
	c.followBackupFinding()
	c.requirePublicCAs("backup")
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "in the snapshot")
	c.shell(backup[1])
	c.put(cl, "in the backup")
	c.waitBackedUp(cl, "/data/backups")

	c.requireRefusal("stop all daemons", "quartet-restore", "backup", "restore", "--from=/data/backups")
	c.requireRefusal("quartet-restore", "stored-1", "snapshot", "restore", "backup.db", "--data-dir=/data")
	c.shell(restore[1])
	c.requireValue("in the snapshot")
	c.shell(strings.Replace(restore[0], "--from", "--chain 1 --from", 1))
	c.requireValue("in the backup")
	c.shell(c.blocks("Stop")[1])
	refusal := c.shell("! make compose")
	if !strings.Contains(refusal, "quartet-restore backup restore --from /data/backups") {
		t.Fatalf("a start beside the backup of a deleted cluster printed:\n%s", refusal)
	}
	c.shell(strings.Replace(restore[0], "--from", "--chain 1 --from", 1))
	c.requireValue("in the backup")
	c.waitHealthy("backup")

	c.shell("etcdctl user add root:change-me; etcdctl user grant-role root root; etcdctl auth enable")
	c.waitHealth("backup", "unhealthy")
	c.shell("etcdctl --user root:change-me auth disable")
	c.shell(restore[1]) // a cluster that has never had auth
	for _, section := range []string{"Enable auth", "Enable TLS"} {
		c.follow(c.blocks(section)[0])
		for _, service := range []string{"gatewayd", "quartet", "backup"} {
			c.waitHealthy(service)
		}
		c.compose("exec", "-T", "quartet", "quartet", "status")
	}
	out := c.compose("exec", "-T", "quartet", "etcdctl", "--endpoints=quartet:2379", "--cacert=/certs/ca.crt", "--user=root:change-me", "member", "list")
	if !strings.Contains(out, "https://quartet:2379") {
		t.Errorf("the member list with TLS is %s", out)
	}
	if !strings.Contains(c.shell("etcdctl --cacert ca.crt get /hello 2>&1 || true"), "user name is empty") {
		t.Error("a client without a user was not refused")
	}
}

// TestPlannedRestoreKeepsUsers changes users after the newest base, and then follows the guide.
func TestPlannedRestoreKeepsUsers(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.copyClone()
	c.set("COMPOSE_PROFILES", "backup")
	c.follow(c.blocks("Enable auth")[0])
	c.follow("etcdctl user add shop:revoked")
	c.follow("echo current | etcdctl user passwd shop --interactive=false; etcdctl role add clerk; etcdctl user grant-role shop clerk")

	c.follow("etcdctl put /hello later")
	c.follow(c.blocks("Restore")[0])
	c.follow("etcdctl get /hello | grep later; ETCDCTL_USER=shop:current etcdctl user get shop | grep clerk")
}

// followBackupFinding loses a running backup in a restart, ends it on purpose, asks for it without starting it, and starts it.
func (c *composed) followBackupFinding() {
	shows := func(pattern string) {
		c.watch("a backup finding like "+pattern, func(v view) bool {
			var text string
			for _, f := range v.Findings {
				if f.Kind == "backup" {
					text += f.Severity + ": " + f.Detail
				}
			}
			return regexp.MustCompile(pattern).MatchString(text)
		})
	}
	shows(`^info: .* \ds ago`)
	c.compose("down")
	c.set("COMPOSE_PROFILES", "")
	c.compose("up", "--detach")
	shows(`^ticket: .* ago`)
	c.shell(c.blocks("End the backup")[0])
	shows(`^$`)
	c.set("COMPOSE_PROFILES", "backup")
	c.compose("run", "--rm", "-T", "check")
	shows(`^ticket: .* none has completed`)
	c.compose("up", "--detach")
	shows(`^info: .* \ds ago`)
}

// TestAutomaticCompaction checks that the variables reach the cluster and the profile single.
func TestAutomaticCompaction(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	c.set("QUARTET_AUTO_COMPACTION_RETENTION", "2s")
	c.compose("up", "--detach", "quartet", "single")
	for _, port := range []int{balancerPort, singlePort} {
		cl := c.client(c.addr(port))
		c.put(cl, "compacted")
		c.eventually("revision 1 is compacted", func() bool {
			_, err := cl.Get(c.ctx, "compose", clientv3.WithRev(1))
			return errors.Is(err, rpctypes.ErrCompacted)
		})
	}
}

// requireRefusal runs a service's command, which must fail with a message.
func (c *composed) requireRefusal(message string, args ...string) {
	c.t.Helper()
	out := c.shell("! docker compose run --rm -T --no-deps " + strings.Join(args, " "))
	if !strings.Contains(out, message) {
		c.t.Errorf("%s printed %s", args, out)
	}
}

func (c *composed) requireValue(want string) {
	c.t.Helper()
	got, err := c.client(c.addr(balancerPort)).Get(c.ctx, "compose")
	if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != want {
		c.t.Fatalf("got %v, %v; want %q", got, err, want)
	}
	c.watch("three healthy members", func(v view) bool { return v.healthy() == 3 })
}

// waitBackedUp waits until the backup at a location has the cluster's current revision.
func (c *composed) waitBackedUp(cl *clientv3.Client, location string) {
	c.t.Helper()
	got, err := cl.Get(c.ctx, "compose")
	if err != nil {
		c.t.Fatal(err)
	}
	last := regexp.MustCompile(fmt.Sprintf(`"lastRevision":%d\b`, got.Header.Revision))
	c.eventually("the backup has the write", func() bool {
		return last.MatchString(c.docker("exec", c.container("backup"), "quartet", "backup", "list", "--from="+location, "-w=json"))
	})
}

// requirePublicCAs checks that a service has a CA bundle where the S3 client looks for it.
func (c *composed) requirePublicCAs(service string) {
	copied := filepath.Join(c.t.TempDir(), "bundle")
	c.docker("cp", c.container(service)+":/usr/share/quartet/ca-certificates.crt", copied)
	bundle, err := os.ReadFile(copied)
	if err != nil {
		c.t.Fatal(err)
	}
	if !x509.NewCertPool().AppendCertsFromPEM(bundle) {
		c.t.Fatalf("the CA bundle of %s contains no certificate", service)
	}
}
