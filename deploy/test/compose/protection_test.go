package compose

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestProtectedProfiles follows the guide to auth, TLS and client certificates, and then starts the other profiles with
// the same .env, which only its owner can read.
func TestProtectedProfiles(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	c.run("deploy/docker/build.sh", c.image)
	c.copyClone()
	c.set("QUARTET_ROOT_PASWORD", "change-me")
	c.shell("! docker compose up --detach single")
	c.requireRefusal("set QUARTET_ROOT_PASSWORD", "check")

	c.set("COMPOSE_PROFILES", "backup")
	for _, section := range []string{"Enable auth", "Enable TLS", "Require client certificates"} {
		c.follow(strings.Join(c.blocks(section), ""))
	}
	c.waitHealthy("backup")
	c.requireProtected("quartet", "default", balancerPort)
	c.docker("exec", c.container("backup"), "quartet", "health", "http://gatewayd:2381/metrics")
	c.compose("stop")

	c.shell("! docker compose up --detach single")
	c.requireRefusal("asks for a backup", "check-members")
	c.set("COMPOSE_PROFILES", "")
	c.compose("up", "--detach", "single", "member-1", "member-2", "member-3")
	c.requireProtected("single", "clients", singlePort)
	c.requirePeerPortClosed("single", "clients")
	for i, member := range []string{"member-1", "member-2", "member-3"} {
		c.requireProtected(member, "members", compactPort+i)
		c.requirePeerPortClosed(member, "members")
	}
}

// requireProtected checks that a service demands a certificate and a permission, and that its tools still work.
func (c *composed) requireProtected(service, network string, port int) {
	c.t.Helper()
	c.waitHealthy(service)
	c.compose("exec", "-T", service, "quartet", "status")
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

// TestWebPagesAndRemovedGuard allows one page and one name, and then removes both settings again.
func TestWebPagesAndRemovedGuard(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newComposed(t)
	curl := "curl --silent --fail --noproxy '*' "
	page := curl + "--header 'Origin: https://app.example' --data {} http://" + c.addr(balancerPort) + "/v3/auth/status"
	console := func(host string) string {
		return curl + "--header 'Accept-Language: en' --header 'Host: " + host + "' http://" + c.addr(consolePort) + "/api/tree"
	}
	c.set("QUARTET_GATEWAYD_CORS", "https://app.example")
	c.set("QUARTET_GATEWAYD_HOST_WHITELIST", "127.0.0.1,db.example")
	c.change()
	c.shell(page)
	c.shell(console("db.example"))

	c.set("QUARTET_GATEWAYD_CORS", "")
	c.set("QUARTET_GATEWAYD_HOST_WHITELIST", "")
	out := c.change("gatewayd")
	if !strings.Contains(out, "the gateways lose a guard") {
		t.Errorf("the command did not announce the pause:\n%s", out)
	}
	c.shell("! " + page)
	c.shell("! " + console("db.example"))
	c.shell(console("quartet:2378"))
	c.shell(console("localhost:2378"))
}
