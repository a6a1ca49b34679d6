package daemons

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestOverviewShowsTheLoadOfEachGateway(t *testing.T) {
	c, ctx := startCluster(t, 1), testContext(t)
	writer, watched := c.gateway(t, nil).conn(t), c.gateway(t, func(c *gatewayd.Config) { c.Name = "watched" })
	for range 3 {
		addWatcher(t, openWatch(t, ctx, watched.conn(t), 0), "other", 0)
	}
	check(t, watched.rawConn(t).Close())
	eventually(t, "the overview has the figures", func() bool {
		put(t, writer, "k", "")
		overview, err := gatewaypb.NewOverviewClient(writer).Get(ctx, &gatewaypb.GetRequest{})
		check(t, err)
		if len(overview.Gateways) != 2 {
			return false
		}
		a, b := overview.Gateways[0].Load, overview.Gateways[1].Load
		return a.GetConnections() == 1 && a.Requests > 0 && a.Events == 0 && b.GetConnections() == 3 && b.Watchers == 6 && b.Events > 0
	})
}

func TestMemberIsListedOnlyWithoutOtherGatewaysOrWhenItIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := (&testCluster{bubble: true, compact: true}).start(t, 3)
		var own []*gateway
		for i, name := range []string{"m0", "m1", "m2"} {
			own = append(own, c.gateway(t, func(c *gatewayd.Config) {
				pinnedTo(name, "http://"+name+":1")(c)
				c.Fallback, c.LocalConsensus = true, address(i)
			}))
		}
		client := own[0].client(t)
		expect := func(want ...string) {
			t.Helper()
			time.Sleep(20 * time.Second) // registrations are renewed or expire
			var got []string
			for _, m := range c.members {
				got = append(got, listed(t, client, m.id).ClientURLs...)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("the member list has %q, want %q", got, want)
			}
		}
		expect("http://m0:1", "http://m1:1", "http://m2:1")
		separate := c.gateway(t, func(c *gatewayd.Config) { c.Member, c.AdvertiseClientURLs = "m2", []string{"http://g:1"} })
		expect("http://g:1")
		own[2].stop()
		expect("http://g:1", "http://m2:1")
		c.members[2].stop()
		expect("http://g:1", "http://m2:1")
		separate.stop()
		expect("http://g:1", "http://m0:1", "http://m1:1", "http://m2:1")
	})
}

// Sync ignores learners, so a gateway of a learner cannot replace the voters' URLs.
func TestLearnersStayListedAndHideNoVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := (&testCluster{bubble: true, compact: true}).start(t, 3)
		own := func(i int, name string) *gateway {
			return c.gateway(t, func(c *gatewayd.Config) {
				pinnedTo(name, "http://"+name+":1")(c)
				c.Fallback, c.LocalConsensus = true, address(i)
			})
		}
		client := own(0, "m0").client(t)
		c.remove(t, 1)
		_, err := client.MemberAddAsLearner(testContext(t), peerURLs(1))
		check(t, err)
		c.openMember(t, 1, true)()
		own(1, "m1")
		expect := func(i int, want ...string) {
			t.Helper()
			time.Sleep(20 * time.Second) // registrations are renewed or expire
			if got := listed(t, client, c.members[i].id).ClientURLs; !slices.Equal(got, want) {
				t.Errorf("member %d is listed with %q, want %q", i, got, want)
			}
		}
		atLearner := c.gateway(t, func(c *gatewayd.Config) { c.Member, c.AdvertiseClientURLs = "m1", []string{"http://g:1"} })
		expect(0, "http://m0:1")
		atLearner.stop()
		c.gateway(t, func(c *gatewayd.Config) { c.Member, c.AdvertiseClientURLs = "m0", []string{"http://g:2"} })
		expect(0, "http://g:2")
		expect(1, "http://m1:1")
	})
}

func TestSeparateGatewaysSpreadOverUnlistedMembers(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		c.gateway(t, func(c *gatewayd.Config) { pinnedTo("m0")(c); c.Fallback = true })
		c.gateway(t, func(c *gatewayd.Config) { pinnedTo("m1")(c); c.Fallback = true })
		client := c.gateway(t, nil).client(t)
		taken := boundMember(t, client)
		c.gateway(t, pinnedTo(strconv.FormatUint(taken, 16)))
		eventually(t, "the gateway is bound to the other member", func() bool { return boundMember(t, client) != taken })
	})
}
