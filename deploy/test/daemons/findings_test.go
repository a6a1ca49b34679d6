package daemons

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func (g *gateway) findings(t *testing.T) (all []string) {
	summary, err := gatewaypb.NewOverviewClient(g.conn(t)).Get(testContext(t), &gatewaypb.GetRequest{})
	check(t, err)
	for _, f := range summary.Findings {
		all = append(all, f.Severity+" "+f.Subject)
	}
	return all
}

func TestFailingGatewayNamesTheCause(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, pinnedTo("m0"))
		for calls, want := range map[string]string{
			"/quartet.consensus.":                   "page quorum",
			"/quartet.store.":                       "page stores",
			storepb.Store_Read_FullMethodName:       "page reads",
			leasepb.Lessor_KeepAlive_FullMethodName: "page leased (the primary lessor)",
		} {
			eventually(t, "all is green", func() bool { return len(g.findings(t)) == 0 && g.passes(t, "/health") })
			g.calls.block(calls, errBlocked)
			time.Sleep(5 * time.Second)
			got := g.findings(t)
			if slices.Index(got, want) != 0 || g.passes(t, "/health") {
				t.Errorf("without %s, /health passes or the findings are %q, want %q first", calls, got, want)
			}
			g.calls.unblock()
		}
	})
}

func TestCutOffGatewayClaimsNothingAboutTheOthers(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, pinnedTo("m0"))
		other := c.gateway(t, pinnedTo("m1"))
		later := func() *gatewaypb.Cluster {
			time.Sleep(20 * time.Second)
			summary, err := gatewaypb.NewOverviewClient(g.conn(t)).Get(testContext(t), &gatewaypb.GetRequest{})
			check(t, err)
			return summary
		}
		c.moveLeader(t, 0)
		eventually(t, "both gateways have registered", func() bool { return len(later().Gateways) == 2 })
		g.calls.block(address(1), errBlocked)
		other.calls.block("/", errBlocked)
		summary := later()
		if summary.Advice != "" || len(summary.Outages) != 1 {
			t.Errorf("while reads work, the overview is %v", summary)
		}
		c.calls.block("/quartet.peer.", errBlocked)
		summary = later()
		if !strings.Contains(summary.Advice, "may be serving") || len(summary.Outages) > 0 || strings.Contains(summary.String(), "quartet member") {
			t.Errorf("without a quorum, the overview is %v", summary)
		}
	})
}

func TestProbesDoNotWrite(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		commit := func() uint64 {
			summary, err := gatewaypb.NewOverviewClient(g.conn(t)).Get(testContext(t), &gatewaypb.GetRequest{})
			check(t, err)
			return summary.Members[0].Commit
		}
		time.Sleep(4321 * time.Millisecond) // the start has ended, and no periodic work is due
		before := commit()
		passes := g.passes(t, "/health") && g.passes(t, "/readyz") && g.passes(t, "/livez") && g.passes(t, "/metrics")
		after := commit()
		if !passes || after != before {
			t.Errorf("the probes pass: %t; the commit index went from %d to %d", passes, before, after)
		}
	})
}

// Each lessor takes the role from a primary that it cannot reach, and every takeover extends the leases.
func TestLessorsThatDeposeEachOtherPage(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		for _, m := range c.members {
			m.lessorCalls.block("/quartet.lease.", errBlocked)
		}
		time.Sleep(15 * time.Second)
		got := g.findings(t)
		if !slices.Equal(got, []string{"page leased (the primary lessor)"}) || g.passes(t, "/health") {
			t.Errorf("/health passes, or the findings are %q", got)
		}
		for _, m := range c.members {
			m.lessorCalls.unblock()
		}
		eventually(t, "all is green", func() bool { return len(g.findings(t)) == 0 && g.passes(t, "/health") })
	})
}

func TestPrimaryLessorWithoutALeaderIsReplacedAndReported(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, nil)
		time.Sleep(5 * time.Second)
		primary := c.primaries(t)[0]
		c.members[primary].lessorCalls.block("/quartet.consensus.", errBlocked)
		time.Sleep(10 * time.Second)
		got := g.findings(t)
		if !slices.Equal(got, []string{fmt.Sprint("ticket member m", primary)}) || !g.passes(t, "/health") {
			t.Errorf("/health fails, or the findings are %q", got)
		}
	})
}

func TestGatewayThatStartsDuringAnOutageIsAlive(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		c.calls.block("/quartet.consensus.", errBlocked)
		g := c.startGateway(t, nil)
		time.AfterFunc(10*time.Second, c.calls.unblock)
		if !g.passes(t, "/livez") || g.passes(t, "/health") {
			t.Error("/livez fails, or the probes wait for the end of the outage")
		}
		put(t, g.conn(t), "k", "v")
	})
}
