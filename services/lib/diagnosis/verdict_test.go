package diagnosis_test

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

type overview = gatewaypb.Cluster

// healthyCluster returns the overview of three members and one gateway. m1 leads, and is the primary lessor.
func healthyCluster() *overview {
	c := clusterOf("Lff")
	c.Gateways = []*gatewaypb.Gateway{{Name: "g1", Member: "m1"}}
	c.Members[0].Lessor = true
	for _, m := range c.Members {
		m.Commit = 5000
		m.RaftRunning = true
	}
	return c
}

// finds returns a change that adds a finding about m2.
func finds(k diagnosis.Kind) func(*overview) {
	return func(c *overview) { (*diagnosis.List)(&c.Findings).Add(k, "m2", "fails") }
}

func TestVerdictOnEachState(t *testing.T) {
	const (
		healthy  = "Healthy: 3 members, 1 gateway"
		advisory = healthy + "; 1 finding needs attention"
		degraded = "Degraded: the cluster serves, but 1 finding needs attention"
		failing  = "Failing: 1 finding needs attention"
		lagging  = "Degraded: member m2 is catching up"
		absent   = "Degraded: member m2 has not started"
	)
	for name, state := range map[string]struct {
		change          func(*overview)
		verdict, member string // member is the state of m2
	}{
		"past repair":     {func(c *overview) { c.Members[1].Repairs = []string{"repaired its store"} }, healthy, "healthy"},
		"scrub":           {func(c *overview) { c.Members[1].Scrubbing = true }, healthy, "healthy"},
		"mixed releases":  {func(c *overview) { c.Members[1].Release = "0.10.0" }, healthy, "healthy"},
		"ready learner":   {func(c *overview) { c.Members[1].Role = diagnosis.RoleLearner }, healthy, "ready to be promoted"},
		"busy store":      {func(c *overview) { c.Members[1].Behind = diagnosis.LagMax }, healthy, "healthy"},
		"busy log":        {func(c *overview) { c.Members[1].Commit -= diagnosis.LagMax }, healthy, "healthy"},
		"recent backup":   {finds(diagnosis.BackupCurrent), healthy, "healthy"},
		"late backup":     {finds(diagnosis.BackupLate), advisory, "healthy"},
		"warning":         {finds(diagnosis.RiskySetting), advisory, "healthy"},
		"former gateway":  {finds(diagnosis.GatewayGone), advisory, "healthy"},
		"silent gateway":  {finds(diagnosis.GatewayDown), degraded, "healthy"},
		"NATS":            {finds(diagnosis.NATSDown), degraded, "healthy"},
		"miswired":        {finds(diagnosis.Wiring), degraded, "degraded; see the findings"},
		"short log":       {finds(diagnosis.LogShort), degraded, "degraded; see the findings"},
		"unknown warning": {finds(diagnosis.Kind{Name: "new", Severity: diagnosis.Warning}), advisory, "healthy"},
		"unknown ticket":  {finds(diagnosis.Kind{Name: "new", Severity: diagnosis.Ticket}), degraded, "healthy"},
		"unknown page":    {finds(diagnosis.Kind{Name: "new", Severity: diagnosis.Page}), failing, "healthy"},
		"raised severity": {finds(diagnosis.Kind{Name: diagnosis.BackupLate.Name, Severity: diagnosis.Page}), failing, "healthy"},
		"alarm":           {finds(diagnosis.NoSpace), failing, "healthy"},
		"lessor outage":   {finds(diagnosis.NoLessor), failing, "healthy"},
		"lagging store":   {func(c *overview) { c.Members[1].Behind = diagnosis.LagMax + 1 }, lagging, "catching up"},
		"lagging log":     {func(c *overview) { c.Members[1].Commit -= diagnosis.LagMax + 1 }, lagging, "catching up"},
		"older term":      {func(c *overview) { c.Members[1].Term-- }, lagging, "catching up"},
		"newer term":      {func(c *overview) { c.Members[1].Term++ }, lagging, "catching up"},
		"no log":          {func(c *overview) { c.Members[1].Commit = 0 }, absent, "not started"},
		"no store":        {func(c *overview) { c.Members[1].Engine = "" }, absent, "not started"},
		"no leader":       {func(c *overview) { c.Members[0].Role = diagnosis.RoleFollower }, "Degraded: no leader is elected", "healthy"},
		"no lessor":       {func(c *overview) { c.Members[0].Lessor = false }, "Degraded: no lessor is primary", "healthy"},
		"no gateway":      {func(c *overview) { c.Gateways = nil }, "Degraded: no gateway is registered", "healthy"},
		"fenced store": {func(c *overview) {
			c.Members[1].Trouble = "fenced"
			finds(diagnosis.StoreFenced)(c)
		}, degraded, "fenced"},
		"joining": {func(c *overview) {
			c.Members[1].Role = diagnosis.RoleJoining
			finds(diagnosis.Joining)(c)
		}, degraded, "ready to be promoted"},
		"unreached voter": {func(c *overview) {
			c.Members[1].Waits = "unreachable"
			finds(diagnosis.Network)(c)
		}, degraded, "unreachable"},
		"follower without a leader": {func(c *overview) {
			c.Members[1].Daemons = []*gatewaypb.Daemon{{Name: "consensusd", Trouble: "no leader"}}
		}, "Degraded: member m2 is not ready (consensusd: no leader)", "consensusd: no leader"},
		"new learner": {func(c *overview) {
			c.Members[1].Role = diagnosis.RoleLearner
			c.Members[1].Waits = "its log is behind"
		}, "Degraded: member m2 is not ready (its log is behind)", "its log is behind"},
	} {
		c := healthyCluster()
		state.change(c)
		v := diagnosis.Judge(c)
		if v.State+": "+v.Summary != state.verdict || (v.Problem == "") != strings.HasPrefix(state.verdict, "Healthy") {
			t.Errorf("%s: the verdict is %+v, want %q", name, v, state.verdict)
		}
		want := diagnosis.MemberState{Text: state.member, Healthy: state.member == "healthy" || state.member == "ready to be promoted"}
		if got := diagnosis.StateOf(c, c.Members[1]); got != want {
			t.Errorf("%s: the state of m2 is %+v, want %+v", name, got, want)
		}
		if !diagnosis.StateOf(c, c.Members[2]).Healthy {
			t.Errorf("%s: m3 is not healthy", name)
		}
	}
}

func TestMemberIsDownWithoutItsConsensusd(t *testing.T) {
	for m, want := range map[*gatewaypb.Member]bool{
		{Role: diagnosis.RoleLeader, Trouble: "not responding"}:                                true,
		{Role: diagnosis.RoleLearner, Trouble: "consensusd is not responding"}:                 true,
		{Role: diagnosis.RoleFollower, Trouble: "stored is not responding", RaftRunning: true}: false,
		{Role: diagnosis.RoleLearner, Waits: "the member has not started"}:                     false,
		{Role: diagnosis.RoleJoining, Trouble: "consensusd is waiting"}:                        false,
	} {
		if diagnosis.StateOf(healthyCluster(), m).Down != want {
			t.Errorf("%v is down: %t, want %t", m, !want, want)
		}
	}
}
