package daemons

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
)

// unusableURL is listed for a member that is down.
const unusableURL = "http://127.0.0.1:1"

func TestMemberWithAFailedDaemonIsListedWithAnUnusableURL(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		const url = "http://balancer:2379"
		g, id := c.gateway(t, pinnedTo("m1", url)), c.members[1].id
		client := g.client(t)
		awaitURLs := func(what string, want ...string) {
			eventually(t, what, func() bool { return slices.Equal(listed(t, client, id).ClientURLs, want) })
		}
		for daemon, calls := range map[string]string{
			"consensusd": address(1) + "/quartet.consensus.",
			"stored":     storeAddress(1) + "/",
			"leased":     address(1) + leasepb.Lessor_GetStatus_FullMethodName,
		} {
			g.calls.block(calls, errBlocked)
			awaitURLs("the list reveals the failure of "+daemon, url, unusableURL)
			if got := listed(t, client, c.members[2].id).ClientURLs; got != nil {
				t.Errorf("a healthy member without a gateway is listed with %v", got)
			}
			g.calls.unblock()
			awaitURLs(daemon+" counts as running again", url)
		}
	})
}

// Without the unusable URL, these members would have no URL, or only the address of the balancer.
func TestDeadMemberFailsBehindABalancer(t *testing.T) {
	for _, compact := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := (&testCluster{bubble: true, compact: compact}).start(t, 5)
			g := c.gateway(t, func(c *gatewayd.Config) {
				pinnedTo("m0", "http://quartet:2379")(c)
				c.AdaptClientURLs = true
			})
			own := c.gateway(t, func(c *gatewayd.Config) {
				pinnedTo("m1", "http://m1:2379")(c)
				c.LocalConsensus = address(1)
			})
			boundMember(t, own.client(t))
			own.stop()
			c.members[1].stop()
			c.members[2].stop()
			client := newClient(t, g.dial, "forwarded:12379")
			const dialed = "http://forwarded:12379"
			stopped := []string{unusableURL}
			if compact {
				stopped = []string{dialed, unusableURL}
			}
			for i, want := range [][]string{{dialed}, stopped, {unusableURL}, nil} {
				eventually(t, "the member has the expected URLs", func() bool { return slices.Equal(listed(t, client, c.members[i].id).ClientURLs, want) })
			}
		})
	}
}

func TestURLOfARemovedMemberMovesToNoOtherMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const url = "http://m1:2379"
		c := (&testCluster{bubble: true, compact: true}).start(t, 3)
		other := c.gateway(t, pinnedTo("m0")).client(t)
		own := c.gateway(t, func(c *gatewayd.Config) {
			c.Name, c.Member, c.LocalConsensus, c.AdvertiseClientURLs = "m1", gatewayd.LocalMember, address(1), []string{url}
		}).client(t)
		eventually(t, "the member is listed", func() bool { return slices.Contains(listed(t, other, c.members[1].id).ClientURLs, url) })
		c.remove(t, 1)
		time.Sleep(time.Minute) // the gateway registers again
		for _, m := range []*member{c.members[0], c.members[2]} {
			got := slices.Concat(listed(t, other, m.id).ClientURLs, listed(t, own, m.id).ClientURLs)
			if slices.Contains(got, url) {
				t.Errorf("another member is listed with %v", got)
			}
		}
		c.rejoin(t, 1)
		eventually(t, "the replacement has the URL", func() bool { return slices.Contains(listed(t, other, c.members[1].id).GetClientURLs(), url) })
	})
}

func TestOverviewNamesASilentGatewayButNoStoppedOne(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		overview := gatewaypb.NewOverviewClient(c.gateway(t, pinnedTo("m0")).conn(t))
		expect := func(want ...string) {
			t.Helper()
			time.Sleep(20 * time.Second) // registrations expire
			summary, err := overview.Get(testContext(t), &gatewaypb.GetRequest{})
			check(t, err)
			var got []string
			for _, o := range summary.Outages {
				got = append(got, o.Process+" "+o.Name)
			}
			if !slices.Equal(got, want) {
				t.Errorf("the outages are %q, want %q", got, want)
			}
		}
		silent, stopped := c.gateway(t, pinnedTo("m1")), c.gateway(t, pinnedTo("m2"))
		silent.calls.block(storeAddress(0), errBlocked) // the other stores still receive its state
		expect()
		silent.calls.block("/", errBlocked)
		stopped.stop()
		expect("gatewayd pinned-m1")
		silent.calls.unblock()
		expect()
	})
}

func TestOnlyHealthAndOverviewReportTheLackOfALessor(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, pinnedTo("m0"))
		conn := g.conn(t)
		expect := func(when string, healthy bool) {
			t.Helper()
			summary, err := gatewaypb.NewOverviewClient(conn).Get(testContext(t), &gatewaypb.GetRequest{})
			check(t, err)
			reported := len(summary.Outages) == 1 && strings.Contains(summary.Outages[0].Detail, "locks no longer expire")
			if reported == healthy {
				t.Errorf("%s, the outages are %v", when, summary.Outages)
			}
			if g.passes(t, "/health") != healthy {
				t.Errorf("%s, /health passes: %t", when, !healthy)
			}
		}
		put(t, conn, "k", "v")
		expect("after the start", true)
		c.moveLeader(t, 1)
		expect("after a leader change", true)
		c.members[1].stopLessor()
		if !g.passes(t, "/health") {
			t.Error("/health fails during a failover")
		}
		var primaries []int
		eventually(t, "one lessor is primary", func() bool {
			primaries = c.primaries(t)
			return len(primaries) == 1
		})
		primary := primaries[0]
		c.members[primary].stopLessor()
		expect("during a failover", true)
		c.members[2-primary].stopLessor()
		expect("without a lessor", false)

		put(t, conn, "k", "w")
		for _, path := range []string{"/livez", "/readyz", "/health?serializable=true", "/health?exclude=NOLESSOR"} {
			if !g.passes(t, path) {
				t.Errorf("%s fails without a lessor", path)
			}
		}
		state, err := healthpb.NewHealthClient(conn).Check(testContext(t), &healthpb.HealthCheckRequest{})
		if state.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("the gRPC health is %v, %v", state, err)
		}
	})
}
