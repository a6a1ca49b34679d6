package compose

import (
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestCacheVariables stops all members. The gateway must then serve the cached prefixes, and no other key.
func TestCacheVariables(t *testing.T) {
	tier.Compose.Require(t)
	tier.Long.Require(t)
	c := newClone(t)
	c.run("make", "compose")
	c.run("sh", "-ec", "etcdctl put /a/key first; etcdctl put /b/key second; etcdctl put /other third")
	c.set("QUARTET_GATEWAYD_CACHE_PREFIXES", "/a/,/b/")
	c.set("QUARTET_GATEWAYD_MAX_STALENESS", "1h")
	c.run("make", "compose")
	const get = "etcdctl get --consistency=s --print-value-only "
	c.run("sh", "-ec", get+"/a/key; "+get+"/b/key; "+get+"/other")

	c.compose("kill", "consensusd-1", "consensusd-2", "consensusd-3", "stored-1", "stored-2", "stored-3")
	c.run("sh", "-c", "! "+get+"/other") // when this read has timed out, the gateway has noticed the outage
	if got := c.run("sh", "-ec", get+"/a/key; "+get+"/b/key"); got != "first\nsecond\n" {
		t.Errorf("without the members, the reads printed:\n%s", got)
	}
}
