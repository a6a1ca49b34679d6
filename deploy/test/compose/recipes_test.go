package compose

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestRecipes follows the guide's recipes for a cluster that is in use.
func TestRecipes(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	for _, step := range []func(){
		c.refuseBadSettings, c.failWithoutLessor, c.upgrade, c.audit, c.backUpToDirectory, c.backUpToBucket, c.changePassword, c.connectRemotely,
	} {
		step()
		if t.Failed() {
			return
		}
	}
}

// refuseBadSettings expects the check to name each bad variable, and "up" to fail. It then corrects the variables.
func (c *composed) refuseBadSettings() {
	check := c.blocks("Check the settings")[0]
	settings := [][3]string{
		{"QUARTET_AUTO_COMPACTION_RETENTION", "weekly", "7d"}, {"QUARTET_ENGINE_3", "peble", "Pebble"}, {"QUARTET_CONSOLE_WRITES", "maybe", "yes"},
		{"QUARTET_BACKUP_DIR", c.t.TempDir(), ""}, // user 65532 does not own it
	}
	for _, s := range settings {
		c.set(s[0], s[1])
	}
	out := c.shell("! " + check)
	c.shell("! docker compose up --detach")
	for _, s := range settings {
		if !strings.Contains(out, s[0]) {
			c.t.Errorf("the check does not name %s: %s", s[0], out)
		}
		c.set(s[0], s[2])
	}
	c.shell(check)
	c.compose("up", "--detach")
	c.watch("three healthy members", func(v view) bool { return v.healthy() == 3 })
}

// failWithoutLessor expects "up" to fail if no lessor starts, and to succeed if only one member does not start.
func (c *composed) failWithoutLessor() {
	up := func(changes ...string) string {
		path := filepath.Join(c.dir, "broken.yml")
		c.write(path, strings.NewReplacer(changes...).Replace(c.read("docker-compose.yml")))
		return "docker compose --project-directory . --file " + path + " up --detach"
	}
	c.shell("! " + up("[leased, ", "[leased, --broken, ", "--wait=2m", "--wait=1s"))
	logs := c.docker("logs", c.container("probe"))
	if !strings.Contains(logs, "NOLESSOR") {
		c.t.Errorf("the probe printed %s", logs)
	}
	c.put(c.client(c.addr(balancerPort)), "no lessor")
	c.shell(up("--name=m2,", "--broken,", "--name=stored-2", "--broken", "--consensus=consensusd-2", "--broken="))
	c.compose("up", "--detach")
}

// upgrade gives the image's tag to another image, as a pull does, and upgrades while clients write.
func (c *composed) upgrade() {
	c.write(filepath.Join(c.dir, "next", "Dockerfile"), "FROM "+c.image+"\nLABEL quartet.built-as=next\n")
	c.docker("build", "--tag", c.image, filepath.Join(c.dir, "next"))
	finish := c.startClients(clientv3.Config{Endpoints: []string{c.addr(balancerPort)}})
	c.shell(c.blocks("Upgrade")[1])
	finish()
	c.replaceBalancer(1)
}

func (c *composed) audit() {
	commands, search, _ := strings.Cut(c.blocks("Enable the audit log")[0], "docker compose logs")
	c.shell(commands)
	c.eventually("the audit log has the write", func() bool {
		return strings.Contains(c.shell("docker compose logs"+strings.TrimSuffix(search, "\n")+" || true"), `"key":"/hello"`)
	})
}

// backupDirectory returns a path for the backup, and the prefix of a command that needs root.
func (c *composed) backupDirectory() (string, string) {
	dir := filepath.Join(c.dir, "backups")
	return dir, c.reclaim(dir)
}

// reclaim gives the test's user the containers' files in dir after the test. It returns the prefix of a command that needs root.
func (c *composed) reclaim(dir string) string {
	sudo := "sudo "
	if os.Getuid() == 0 {
		sudo = ""
	}
	c.t.Cleanup(func() { _ = exec.Command("sh", "-c", sudo+`chown -R "$0" "$1"`, fmt.Sprint(os.Getuid()), dir).Run() })
	return sudo
}

// backUpToDirectory also undoes a prefix, runs the doctor, and stops the cluster without a loss.
func (c *composed) backUpToDirectory() {
	dir, sudo := c.backupDirectory()
	c.set("COMPOSE_PROFILES", "backup")
	c.shell(strings.NewReplacer("sudo ", sudo, "/srv/quartet-backups", dir).Replace(c.blocks("Keep the backup elsewhere")[0]))
	c.waitHealthy("backup")
	cl := c.client(c.addr(balancerPort))
	c.put(cl, "before the mistake")
	c.waitBackedUp(cl, "/data/backups")
	before := time.Now().UTC().Format(time.RFC3339Nano)
	c.put(cl, "the mistake")
	c.waitBackedUp(cl, "/data/backups")
	c.shell("time=" + before + "\n" + strings.Replace(c.blocks("Undo one prefix")[0], "/shop/", "compose", 1))
	c.requireValue("before the mistake")
	for _, service := range []string{"quartet", "backup"} {
		c.eventually("the doctor passes in "+service, func() bool { // a busy machine can fail one measurement
			return exec.CommandContext(c.ctx, "docker", "exec", c.container(service), "quartet", "doctor").Run() == nil
		})
	}
	c.shell(c.blocks("Stop")[0])
	c.shell(sudo + "test -d " + dir + "/backups")
	c.compose("up", "--detach")
	c.requireValue("before the mistake")
}

// backUpToBucket also restores the cluster from the bucket.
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
}

// changePassword ends with the password of the section "Enable auth".
func (c *composed) changePassword() {
	c.follow(c.blocks("Enable auth")[0])
	change := c.blocks("Change root's password")[0]
	c.follow(change)
	c.waitHealthy("backup")
	c.shell("etcdctl --user root:new-secret get /hello")

	_, rest, _ := strings.Cut(change, "\n")
	c.t.Cleanup(func() { _ = exec.Command("docker", "rm", "--force", c.name+"_rescue").Run() })
	c.follow(strings.ReplaceAll(c.blocks("Reset a lost root password")[0]+rest, "new-secret", "change-me"))
	c.waitHealthy("backup")
	c.shell("etcdctl --user root:change-me get /hello")
}

// connectRemotely uses a second loopback address in place of the machine's public address.
func (c *composed) connectRemotely() {
	const host = "127.0.0.2"
	c.follow(c.blocks("Enable TLS")[0])
	address := fmt.Sprintf("%s:%d", host, c.first+balancerPort)
	out := c.follow(strings.NewReplacer("0.0.0.0", host, "db.example.com:2379", address, "db.example.com", host).Replace(c.blocks("Connect from other machines")[0]))
	if !strings.Contains(out, "https://"+address) {
		c.t.Errorf("the remote client printed %s", out)
	}
}

// write creates a file and its directory.
func (c *composed) write(path, text string) {
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = os.WriteFile(path, []byte(text), 0o600)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}
