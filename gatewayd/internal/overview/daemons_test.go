package overview

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func TestEachDaemonHasItsOwnStateAndRelease(t *testing.T) {
	const commit = 5000
	for want, change := range map[string]func(*gatewaypb.Member, *answers){
		"c, s, l":                          func(m *gatewaypb.Member, _ *answers) { m.Behind = diagnosis.LagMax },
		"c, c, c":                          func(m *gatewaypb.Member, _ *answers) { m.Compact = true },
		"down, s, l":                       func(_ *gatewaypb.Member, a *answers) { a.ordered = nil },
		"c, down, l":                       func(m *gatewaypb.Member, a *answers) { a.kept = nil; m.Behind = commit },
		"c, s, down":                       func(_ *gatewaypb.Member, a *answers) { a.lent = nil },
		"c 1001 entries behind, s, l":      func(m *gatewaypb.Member, _ *answers) { m.Commit -= diagnosis.LagMax + 1 },
		"c, s 1001 entries behind, l":      func(m *gatewaypb.Member, _ *answers) { m.Behind = diagnosis.LagMax + 1 },
		"c cut off from the leader, s, l":  func(m *gatewaypb.Member, _ *answers) { m.Waits = "why" },
		"c, s behind the log, l":           func(_ *gatewaypb.Member, a *answers) { a.ejected = true },
		"c no leader, s, l":                func(_ *gatewaypb.Member, a *answers) { a.ejected = true; a.ordered.Leader = 0 },
		"c, s fenced, l":                   func(_ *gatewaypb.Member, a *answers) { a.kept.Fenced = "why" },
		"c, s, l does not reach its store": func(_ *gatewaypb.Member, a *answers) { a.lent.StoreLost = true },
		"c different history, c different history, c different history": func(_ *gatewaypb.Member, a *answers) { *a = answers{foreign: true} },
	} {
		m := &gatewaypb.Member{Role: "follower", Commit: commit, Release: "c"}
		a := answers{ordered: &consensuspb.Status{Leader: 1}, kept: &storepb.Status{Release: "s"}, lent: &leasepb.Status{Release: "l"}}
		change(m, &a)
		var states []string
		for _, d := range daemons(m, a, commit) {
			state := strings.TrimSpace(fmt.Sprint(d.Release, " ", d.Trouble))
			if !d.Responds {
				state += "down"
			}
			states = append(states, state)
		}
		if got := strings.Join(states, ", "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyOneLessorIsPrimary(t *testing.T) {
	view := cluster.View{Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1}}, {Member: &consensuspb.Member{Id: 2}}}}
	successor := &leasepb.Status{MemberId: 2, Primary: true, Claim: 9}
	for name, previous := range map[string]*leasepb.Status{"dead": nil, "relaying": successor, "deposed": {MemberId: 1, Primary: true, Claim: 5}} {
		members := new(Server).summarize(view, []answers{{lent: previous}, {lent: successor}}, &findings{}).Members
		if members[0].Lessor || !members[1].Lessor {
			t.Errorf("after a %s primary: %v", name, members)
		}
	}
}

func TestCompactMembersAreRecognized(t *testing.T) {
	for m, want := range map[*consensuspb.Member]bool{
		{PeerUrls: []string{"http://a:1"}}:                                                                        false, // has not started
		{PeerUrls: []string{"http://a:1"}, ConsensusAddress: "a:1", StoreAddress: "a:2"}:                          false,
		{PeerUrls: []string{"http://a:1"}, ConsensusAddress: "a:1", StoreAddress: "a:1"}:                          true,
		{PeerUrls: []string{"inproc://consensusd-1"}, ConsensusAddress: "consensusd-1", StoreAddress: "stored-1"}: true,
	} {
		if isCompact(m) != want {
			t.Errorf("isCompact(%v) is %t", m, !want)
		}
	}
}
