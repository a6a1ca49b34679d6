package daemons

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
)

// gatewayRetention is the documented time for which a stopped gateway stays in the member list.
const gatewayRetention = 5 * time.Minute

// advertising starts a gateway and waits until it serves.
func (c *testCluster) advertising(t *testing.T, name, member, url string) *gateway {
	t.Helper()
	g := c.gateway(t, func(c *gatewayd.Config) {
		pinnedTo(member, url)(c)
		c.Name = name
	})
	boundMember(t, g.client(t))
	return g
}

// expectURLsAfter advances the simulated time, and compares the client URLs of all members.
func (c *testCluster) expectURLsAfter(t *testing.T, pause time.Duration, client *clientv3.Client, want ...string) {
	t.Helper()
	time.Sleep(pause)
	var got []string
	for _, m := range c.members {
		got = append(got, listed(t, client, m.id).ClientURLs...)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the member list has %q, want %q", got, want)
	}
}

func TestStoppedAndKilledGatewaysStayListedForSomeMinutes(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		stopped := c.advertising(t, "a", "m0", "http://stopped:2379")
		killed := c.advertising(t, "b", "m0", "http://killed:2379")
		asked := c.advertising(t, "c", "m0", "http://asked:2379")
		stopped.stop()
		killed.calls.block("/", errBlocked)
		killed.stop()
		asked.stop()
		client := c.advertising(t, "c", "m0", "http://asked:2379").client(t)
		// The running gateway comes first, because some clients use only the first URL of a member.
		c.expectURLsAfter(t, gatewayRetention-time.Minute, client, "http://asked:2379", "http://stopped:2379", "http://killed:2379")
		c.expectURLsAfter(t, time.Minute+time.Second, client, "http://asked:2379")
	})
}

func TestReplacedGatewayLeavesNoURLBehind(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		const balancer = "http://balancer:2379"
		client := c.advertising(t, "a", "m0", balancer).client(t)
		c.advertising(t, "scaled-down", "m1", balancer).stop()
		c.expectURLsAfter(t, time.Second, client, balancer)

		c.advertising(t, "b", "m0", "http://b:2379").stop()
		c.advertising(t, "b", "m0", "https://b:2379").stop()
		c.expectURLsAfter(t, time.Second, client, balancer, "https://b:2379")
		c.advertising(t, "b", "m1", "http://moved:2379")
		c.expectURLsAfter(t, time.Second, client, balancer, "http://moved:2379")
	})
}

func TestAddressIsListedWithItsLatestScheme(t *testing.T) {
	for _, change := range []struct{ from, to, member string }{
		{"http://b:2379", "https://b:2379", "m0"},
		{"https://b:2379", "http://b:2379", "m0"},
		{"http://b:2379", "https://b:2379", "m1"},
	} {
		inBubble(t, 2, func(t *testing.T, c *testCluster) {
			const asked = "http://a:2379"
			client := c.advertising(t, "a", "m0", asked).client(t)
			c.advertising(t, "first", "m0", change.from).stop()
			second := c.advertising(t, "second", change.member, change.to)
			c.expectURLsAfter(t, time.Second, client, asked, change.to)
			if change.member == "m0" {
				second.stop()
				c.expectURLsAfter(t, time.Second, client, asked, change.to)
			}
		})
	}
}

func TestStoppedGatewaysWithNewAddressesAreLimited(t *testing.T) {
	skipIfShort(t)
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		const recordedMax = 32
		client := c.advertising(t, "stays", "m0", "http://stays:2379").client(t)
		for i := range recordedMax + 2 {
			c.advertising(t, fmt.Sprint("pod-", i), "m0", fmt.Sprintf("http://pod-%d:2379", i)).stop()
		}
		synctest.Wait()
		urls := listed(t, client, c.members[0].id).ClientURLs
		if len(urls) != recordedMax {
			t.Errorf("the member has %d URLs, want %d", len(urls), recordedMax)
		}
	})
}

// A machine that runs a member and a gateway may be down for long. etcd keeps the URLs of such a member too.
func TestGatewayStaysListedWhileItsMemberIsDown(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		client := c.advertising(t, "a", "m0", "http://a:2379").client(t)
		c.advertising(t, "b", "m1", "http://b:2379").stop()
		c.members[1].stop()
		c.expectURLsAfter(t, gatewayRetention+time.Minute, client, "http://a:2379", "http://b:2379")
	})
}
