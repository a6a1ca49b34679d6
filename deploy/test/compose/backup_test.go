package compose

import (
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestKeptCluster follows the guide through a backup in each place, an undo, and each kind of restore.
func TestKeptCluster(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.copyClone()
	c.shell(c.blocks("Compact and back up")[0])
	c.waitHealthy("backup")
	c.requirePublicCAs("backup")
	c.step("findings", c.followBackupFinding)
	c.step("restores", c.restoreBothWays)
	c.step("directory", c.backUpToDirectory)
	c.step("bucket", c.backUpToBucket)
}

// restoreBothWays restores a snapshot, and then a later revision from the backup. A running cluster must refuse a restore.
func (c *composed) restoreBothWays() {
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "in the snapshot")
	c.shell(c.blocks("Compact and back up")[1])
	c.put(cl, "in the backup")
	c.waitBackedUp(cl, "/data/backups")

	c.requireRefusal("stop all daemons", "quartet-restore", "backup", "restore", "--from=/data/backups")
	c.requireRefusal("quartet-restore", "stored-1", "snapshot", "restore", "backup.db", "--data-dir=/data")
	restore := c.blocks("Restore")
	c.shell(restore[1])
	c.requireValue("in the snapshot")
	c.shell(strings.Replace(restore[0], "--from", "--chain 1 --from", 1))
	c.requireValue("in the backup")
	c.waitHealthy("backup")
}

// backUpToDirectory also undoes a prefix, and runs the doctor.
func (c *composed) backUpToDirectory() {
	dir := filepath.Join(c.dir, "backups")
	c.shell(strings.NewReplacer("sudo ", sudo(), "/srv/quartet-backups", dir).Replace(c.blocks("Keep the backup elsewhere")[0]))
	c.waitHealthy("backup")
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "before the mistake")
	c.waitBackedUp(cl, "/data/backups")
	before := time.Now().UTC().Format(time.RFC3339Nano)
	c.shell("etcdctl put compose/added mistake")
	c.put(cl, "the mistake")
	c.waitBackedUp(cl, "/data/backups")
	c.shell("time=" + before + "\n" + strings.Replace(c.blocks("Undo one prefix")[0], "/shop/", "compose", 1))
	c.requireValue("before the mistake")
	c.shell(`added=$(etcdctl get compose/added); test -z "$added"`)
	for _, service := range []string{"quartet", "backup"} {
		c.eventually("the doctor passes in "+service, func() bool { // a busy machine can fail one measurement
			return exec.CommandContext(c.ctx, "docker", "exec", c.container(service), "quartet", "doctor").Run() == nil
		})
	}
	c.shell(sudo() + "test -d " + dir + "/backups")
}

// backUpToBucket also restores the cluster from the bucket. It ends by locking the backup out, which must make it unhealthy.
func (c *composed) backUpToBucket() {
	program, server := filepath.Join(c.dir, "s3"), c.name+"-s3"
	c.run("env", "CGO_ENABLED=0", "GOOS=linux", "go", "build", "-o", program, "./deploy/test/compose/testdata/s3")
	c.docker("run", "--detach", "--name="+server, "--network="+c.name+"_clients", "--volume="+program+":/s3:ro", "--entrypoint=/s3", c.image)
	c.t.Cleanup(func() { _ = exec.Command("docker", "rm", "--force", server).Run() })
	block := strings.Replace(c.blocks("Keep the backup elsewhere")[1], "https://s3.example.com", "http://"+server+":9000", 1)
	c.shell(block)
	c.waitHealthy("backup")
	url, cl := strings.Split(block, "'")[1], c.client(c.addr(balancerPort))
	c.put(cl, "in the bucket")
	c.waitBackedUp(cl, url)
	c.compose("stop", "backup")
	c.put(cl, "not in the bucket")
	c.shell(strings.Replace(c.blocks("Restore")[0], "/data/backups", "'"+url+"'", 1))
	c.requireValue("in the bucket")

	c.waitHealthy("backup")
	c.shell("etcdctl user add root:change-me; etcdctl user grant-role root root; etcdctl auth enable")
	c.waitHealth("backup", "unhealthy")
}

// followBackupFinding loses a running backup in a stop that keeps the data, ends it on purpose, asks for it without starting it,
// and starts it.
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
	c.put(c.client(c.addr(balancerPort)), "before the stop")
	c.shell(c.blocks("Stop")[0])
	c.set("COMPOSE_PROFILES", "")
	c.compose("up", "--detach")
	c.requireValue("before the stop")
	shows(`^ticket: .* ago`)
	c.shell(c.blocks("End the backup")[0])
	shows(`^$`)
	c.set("COMPOSE_PROFILES", "backup")
	c.compose("run", "--rm", "-T", "check")
	shows(`^ticket: .* none has completed`)
	c.compose("up", "--detach")
	shows(`^info: .* \ds ago`)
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
	c.must(err)
	c.waitBackedUpTo(fmt.Sprint(got.Header.Revision), location)
}

func (c *composed) waitBackedUpTo(revision, location string) {
	c.t.Helper()
	last := regexp.MustCompile(`"lastRevision":` + revision + `\b`)
	c.eventually("the backup has the write", func() bool {
		return last.MatchString(c.docker("exec", c.container("backup"), "quartet", "backup", "list", "--from="+location, "-w=json"))
	})
}

// requirePublicCAs checks that a service has a CA bundle where the S3 client looks for it.
func (c *composed) requirePublicCAs(service string) {
	copied := filepath.Join(c.t.TempDir(), "bundle")
	c.docker("cp", c.container(service)+":/usr/share/quartet/ca-certificates.crt", copied)
	bundle, err := os.ReadFile(copied)
	c.must(err)
	if !x509.NewCertPool().AppendCertsFromPEM(bundle) {
		c.t.Fatalf("the CA bundle of %s contains no certificate", service)
	}
}
