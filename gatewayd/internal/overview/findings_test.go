package overview

import (
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func TestFindingsOfAMemberWhoseDaemonsRespond(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*answers)
		want   []string
	}{
		"healthy":            {func(a *answers) { a.kept.DataBytes = 90 }, nil},
		"near the quota":     {func(a *answers) { a.kept.DataBytes = 91 }, []string{"ticket quota"}},
		"low disk":           {func(a *answers) { a.kept.DiskLow = true }, []string{"ticket disk"}},
		"lessor is cut off":  {func(a *answers) { a.lent.Leaderless = true }, []string{"ticket member"}},
		"short log":          {func(a *answers) { a.ordered.LogShortage = "has no room" }, []string{"ticket log"}},
		"stalled writes":     {func(a *answers) { a.ordered.WriteStall = "a log is full" }, []string{"page writes"}},
		"stalled disk":       {func(a *answers) { a.ordered.SlowestWrite = int64(time.Minute) }, []string{"ticket member"}},
		"detached store":     {func(a *answers) { a.ordered.StoreMissing = true }, []string{"ticket member"}},
		"detached lessor":    {func(a *answers) { a.lent.StoreLost = true }, []string{"ticket member"}},
		"store stays behind": {func(a *answers) { a.ejected = true }, []string{"ticket member"}},
		"the worst is first": {func(a *answers) {
			a.ordered.LogShortage = "has no room"
			a.kept.Alarms = []*storepb.Alarm{{Type: 1}}
		}, []string{"page alarm", "ticket log"}},
	} {
		a := answers{ordered: &consensuspb.Status{Leader: 1}, kept: &storepb.Status{QuotaBytes: 100}, lent: &leasepb.Status{}}
		c.change(&a)
		var found findings
		summary := new(Server).summarize(cluster.View{Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1, Log: 1}}}}, []answers{a}, &found)
		found.addSpace(summary.Members[0], a)
		var got []string
		for _, f := range found.Sorted() {
			got = append(got, f.Severity+" "+f.Kind)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the findings are %q, want %q", name, got, c.want)
		}
	}
}

func TestKindsOfFindingsAboutTheOverview(t *testing.T) {
	c := &gatewaypb.Cluster{
		Members: []*gatewaypb.Member{
			{Name: "new", Role: diagnosis.RoleJoining},
			{Name: "unreached", Role: diagnosis.RoleFollower, Waits: "unreachable"},
			{Name: "learner", Role: diagnosis.RoleLearner, Waits: "its log is behind"},
			{Name: "risky", Role: diagnosis.RoleLeader, Warning: "has no TLS"},
		},
		Gateways: []*gatewaypb.Gateway{{Name: "registered", Differences: []string{"differs"}, Weaknesses: []string{"--cors"}}},
		Outages: []*gatewaypb.Outage{
			{Process: "gatewayd", Name: "registered", Detail: "is silent"},
			{Process: "gatewayd", Name: "expired", Detail: "is silent"},
			{Process: "nats", Name: "bus", Detail: "is silent"},
			{Process: "leased", Name: "primary", Detail: "is missing"},
		},
	}
	var found findings
	for _, m := range c.Members {
		found.addMember(m, diagnosis.Kind{})
	}
	found.addSettings(c)
	found.addOutages(c)
	var got []string
	for _, f := range found.List {
		got = append(got, f.Name+": "+f.Subject)
	}
	want := []string{
		"joining: member new", "network: network to unreached",
		"configuration: configuration of risky", "settings: settings of registered", "guards: guards of registered",
		"gateway-down: gatewayd registered", "gateway-gone: gatewayd expired", "nats: nats bus", "lessor: leased primary",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the findings are %q, want %q", got, want)
	}
}

func TestOnlyVotersMakeAQuorum(t *testing.T) {
	running := &gatewaypb.Member{Role: diagnosis.RoleFollower, RaftRunning: true}
	silent := &gatewaypb.Member{Role: diagnosis.RoleFollower}
	learner := &gatewaypb.Member{Role: diagnosis.RoleLearner, RaftRunning: true}
	for name, c := range map[string]struct {
		members []*gatewaypb.Member
		want    diagnosis.Kind
	}{
		"two of three":      {[]*gatewaypb.Member{running, running, silent}, diagnosis.NoLeader},
		"one of two":        {[]*gatewaypb.Member{running, silent}, diagnosis.NoQuorum},
		"one and a learner": {[]*gatewaypb.Member{running, silent, learner}, diagnosis.NoQuorum},
		"only a learner":    {[]*gatewaypb.Member{silent, learner}, diagnosis.NoQuorum},
	} {
		var found findings
		found.addFailedReads(&gatewaypb.Cluster{Members: c.members}, nil)
		if !found.Has(c.want) {
			t.Errorf("%s: the findings are %v, want %s", name, found.List, c.want.Name)
		}
	}
}
