package compose

import (
	"context"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/clock"
)

const backupPage = "deploy/docs/backup.md"

// TestBackupProfile follows the guide, and restores a write to the cluster into the volume of the profile single.
func TestBackupProfile(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	c.compose("--profile", "backup", "up", "--detach")
	c.put(c.client(c.addr(balancerPort)), "backed up")
	ctx, cancel := context.WithTimeout(c.ctx, writeWithin)
	defer cancel()
	for !c.backupHasWrite(ctx) {
		if clock.Sleep(ctx, 100*time.Millisecond) != nil {
			t.Fatal("the backup did not store the write")
		}
	}
	c.follow(backupPage)
	c.requirePublicCAs("backup")

	c.docker("run", "--rm", "--network=none", "--volume", c.name+"_backups:/certs:ro", "--volume", c.name+"_single:/data",
		c.image, "backup", "restore", "--from=/certs/backups", "--data-dir=/data")
	c.compose("up", "--detach", "single")
	got, err := c.client(c.addr(singlePort)).Get(ctx, "compose")
	if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "backed up" {
		t.Errorf("the restored member returned %v, %v", got, err)
	}
}

// backupHasWrite reports whether the backup is past revision 1, which is that of an empty cluster.
func (c *composed) backupHasWrite(ctx context.Context) bool {
	list := exec.CommandContext(ctx, "docker", "exec", c.container("backup"), "/quartet", "backup", "list", "--from=/data/backups", "-w=json")
	out, _ := list.Output() // it fails until the first base is complete
	return regexp.MustCompile(`"lastRevision":([2-9]|\d\d)`).Match(out)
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
