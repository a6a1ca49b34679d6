package compose

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestProtectedCluster follows the guide to auth, TLS and client certificates, and then maintains that cluster as the guide
// says. Last, it starts the other profiles with the same .env, which only its owner can read.
func TestProtectedCluster(t *testing.T) {
	tier.Compose.Require(t)
	c := newComposed(t)
	c.env = append(c.env, patientLogin)
	c.run("deploy/docker/build.sh", c.image)
	c.copyClone()
	c.set("QUARTET_ROOT_PASWORD", "change-me")
	c.shell("! docker compose up --detach single")
	c.requireRefusal("set QUARTET_ROOT_PASSWORD", "check")

	c.run("sed", "-i", "/PASWORD/d", ".env")
	c.set("COMPOSE_PROFILES", "backup")
	c.compose("up", "--detach")
	c.step("auth and TLS", c.enableAuthAndTLS)
	c.step("client certificates", c.requireClientCertificates)
	c.step("drills", func() {
		out := c.shell(c.blocks("Run drills")[1] + "make drill leader partition gateway compaction HOLD_SECONDS=0")
		if strings.Count(out, "The cluster is healthy") != len(allDrills) {
			c.t.Errorf("the drills printed:\n%s", out)
		}
	})
	c.step("audit log", c.audit)
	c.step("loss of all volumes", c.loseAllVolumes)
	c.step("passwords", c.changePassword)
	c.step("encrypted backup", c.restoreEncrypted)
	c.step("other machines", c.connectRemotely)
	c.step("profiles", c.protectProfiles)
}

func (c *composed) enableAuthAndTLS() {
	for _, block := range []string{c.blocks("Enable auth")[0], c.blocks("Enable TLS")[0]} {
		c.follow(block)
		for _, service := range []string{"gatewayd", "quartet", "backup"} {
			c.waitHealthy(service)
		}
		c.docker("exec", c.container("quartet"), "quartet", "status")
	}
	out := c.docker("exec", c.container("quartet"), "etcdctl", "--endpoints=quartet:2379", "--cacert=/certs/ca.crt",
		"--user=root:change-me", "--dial-timeout=1m", "member", "list")
	if !strings.Contains(out, "https://quartet:2379") {
		c.t.Errorf("the member list with TLS is %s", out)
	}
	if !strings.Contains(c.shell("! etcdctl --cacert ca.crt get /hello"), "user name is empty") {
		c.t.Error("a client without a user was not refused")
	}
}

func (c *composed) requireClientCertificates() {
	c.follow(strings.Join(c.blocks("Require client certificates"), ""))
	c.waitHealthy("backup")
	c.requireProtected("quartet", "default", balancerPort)
	c.docker("exec", c.container("backup"), "quartet", "health", "http://gatewayd:2381/metrics")
}

func (c *composed) audit() {
	commands, search, _ := strings.Cut(c.blocks("Enable the audit log")[0], "docker compose logs")
	c.follow(commands)
	c.eventually("the audit log has the write", func() bool {
		return strings.Contains(c.shell("docker compose logs"+strings.TrimSuffix(search, "\n")+" || true"), `"key":"/hello"`)
	})
}

// loseAllVolumes expects a start to refuse until the backup is restored. The clients must keep their certificates.
func (c *composed) loseAllVolumes() {
	revision := c.follow(`etcdctl put /survives saved -w fields | sed -n 's/"Revision" : //p'`)
	c.waitBackedUpTo(strings.TrimSpace(revision), "/data/backups")
	certs := c.blocks("Restore after the loss of all volumes")
	c.shell(certs[0] + c.blocks("Stop")[1])
	refusal := c.shell("! make compose")
	if !strings.Contains(refusal, "quartet-restore backup restore --from /data/backups") {
		c.t.Fatalf("a start beside the backup of a deleted cluster printed:\n%s", refusal)
	}
	c.follow(certs[1] + c.blocks("Restore")[0] + "etcdctl get /survives | grep saved")
	c.waitHealthy("backup")
}

// changePassword also resets the password, and ends with that of the section "Enable auth".
func (c *composed) changePassword() {
	change := c.blocks("Change root's password")[0]
	c.follow(change)
	c.waitHealthy("backup")

	_, rest, _ := strings.Cut(change, "\n")
	c.removeLater("rm", "--force", c.name+"_rescue")
	c.follow(strings.ReplaceAll(c.blocks("Reset a lost root password")[0]+rest, "new-secret", "change-me"))
	c.waitHealthy("backup")
}

// restoreEncrypted restores with the flag that the guide's text names. The restore must keep the changes of users that follow
// the newest base.
func (c *composed) restoreEncrypted() {
	section := c.findSection("Encrypt the backup, or set any other flag")
	c.follow(section.blocks[0] + fmt.Sprint("./bin/etcdctl endpoint status -w json | grep ", int64(8<<30)))
	c.waitHealthy("backup")
	c.follow("etcdctl user add till:revoked")
	c.follow("echo current | etcdctl user passwd till --interactive=false; etcdctl role add clerk; etcdctl user grant-role till clerk")
	c.follow("etcdctl put /hello later")

	c.compose("stop")
	c.requireRefusal("--identity-file", "quartet-restore", "backup", "restore", "--from=/data/backups")
	key := regexp.MustCompile("--identity-file[^`]*").FindString(section.text)
	c.shell(strings.Replace(c.blocks("Restore")[0], "/data/backups", "/data/backups "+key, 1))
	c.follow("etcdctl get /hello | grep later; ETCDCTL_USER=till:current etcdctl user get till | grep clerk")
}

// connectRemotely uses a second loopback address in place of the machine's public address.
func (c *composed) connectRemotely() {
	const host = "127.0.0.2"
	address := fmt.Sprintf("%s:%d", host, c.first+balancerPort)
	out := c.follow(strings.NewReplacer("0.0.0.0", host, "db.example.com:2379", address, "db.example.com", host).Replace(c.blocks("Connect from other machines")[0]))
	if !strings.Contains(out, "https://"+address) {
		c.t.Errorf("the remote client printed %s", out)
	}
}

func (c *composed) protectProfiles() {
	c.compose("stop")
	c.shell("! docker compose up --detach single")
	c.requireRefusal("asks for a backup", "check-members")
	c.set("COMPOSE_PROFILES", "")
	c.compose("up", "--detach", "single", "member-1", "member-2", "member-3")
	c.requireProtected("single", "clients", singlePort)
	c.requirePeerPortClosed("single", "clients")
	for i, member := range compactMembers {
		c.requireProtected(member, "members", compactPort+i)
		c.requirePeerPortClosed(member, "members")
	}
}

// requireProtected checks that a service demands a certificate and a permission, and that its tools still work.
func (c *composed) requireProtected(service, network string, port int) {
	c.t.Helper()
	c.waitHealthy(service)
	c.docker("exec", c.container(service), "quartet", "status")
	curl := "curl --silent --noproxy '*' --cacert ca.crt"
	certificate := " --cert user-shop.crt --key user-shop.key"
	for _, url := range []string{c.addr(port) + "/version", strings.TrimSpace(c.docker("port", c.container(service), "2378"))} {
		c.shell(curl + certificate + " --fail https://" + url)
		c.shell("! " + curl + " https://" + url)
	}
	application := "docker run --rm --user=0 --workdir=/app --volume=" + c.dir + ":/app:ro --network=" + c.name + "_" + network +
		" --env=" + patientLogin + " " + c.image + " etcdctl --endpoints=" + service + ":2379 --cacert ca.crt" + certificate
	c.run("sh", "-c", application+" --user root:change-me put /hello world")
	out := c.run("sh", "-c", "! "+application+" get /hello")
	if !strings.Contains(out, "permission denied") {
		c.t.Errorf("%s responds to a user without a role: %s", service, out)
	}
}

func (c *composed) requirePeerPortClosed(service, network string) {
	c.t.Helper()
	out := c.shell("! docker run --rm --network=" + c.name + "_" + network + " " + c.image + " health " + service + ":2380")
	if !strings.Contains(out, "connection refused") {
		c.t.Errorf("an application reaches the peer port of %s: %s", service, out)
	}
}
