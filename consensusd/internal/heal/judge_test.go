package heal

import (
	"fmt"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// statusOf returns the status of a member whose history has started members with the given IDs.
func statusOf(member, history uint64, members ...uint64) *consensuspb.Status {
	st := &consensuspb.Status{ClusterId: 7, MemberId: member, Epoch: 1, History: history, SelfHeal: true}
	for _, id := range members {
		name := fmt.Sprint("m", id)
		st.Members = append(st.Members, &consensuspb.Member{Id: id, Name: name, PeerUrls: []string{name}, Log: 10*history + id, Token: 3})
	}
	return st
}

func TestJudge(t *testing.T) {
	// conflict makes the peer a leader whose log conflicts with the local one.
	conflict := func(d *Dispute) { d.Local, d.Conflict, d.PeerLeads = statusOf(1, 1, 1, 2, 3), true, true }
	// second puts the local member into another history, which has the given members.
	second := func(members ...uint64) func(*Dispute) {
		return func(d *Dispute) { d.Local = statusOf(1, 2, members...) }
	}
	forced := func(d *Dispute) {
		d.Local, d.Peer, d.PeerLeads = statusOf(1, 1, 1, 2, 3), statusOf(2, 2, 2), true
		d.Peer.Epoch, d.Peer.Removed = 2, []uint64{1, 3}
	}
	// stale makes the peer a leader of term 4, although the local member has committed an entry of term 5.
	stale := func(d *Dispute) {
		conflict(d)
		d.Conflict = false
		d.Peer.Term = 4
		d.CommittedTerm = 5
	}
	manual := func(d *Dispute) { d.Local.SelfHeal = false }
	laterEpoch := func(d *Dispute) { d.Local.Epoch = 2 }
	otherID := func(d *Dispute) { d.Local.ClusterId++ }
	type edits = []func(*Dispute)
	for name, c := range map[string]struct {
		edits edits
		want  Fault
	}{
		"conflict with a leader":              {edits{conflict}, Abandoned},
		"conflict, no self-healing":           {edits{conflict, manual}, Abandoned},
		"conflict, no proof of a quorum":      {edits{conflict, func(d *Dispute) { d.PeerLeads = false }}, ""},
		"conflict with its leader":            {edits{conflict, func(d *Dispute) { d.Local.Leader = 2 }}, Abandoned},
		"conflict, two leaders":               {edits{conflict, func(d *Dispute) { d.Local.Leader = 3 }}, ""},
		"conflict, once the only voter":       {edits{conflict, func(d *Dispute) { d.Local = statusOf(1, 1, 1); d.Local.Leader = 1 }}, Abandoned},
		"conflict with a former single":       {edits{conflict, func(d *Dispute) { d.Peer = statusOf(2, 1, 2) }}, ""},
		"conflict, two of four are left":      {edits{conflict, func(d *Dispute) { d.Local = statusOf(1, 1, 1, 2, 3, 4) }}, Abandoned},
		"conflict, three of five may be left": {edits{conflict, func(d *Dispute) { d.Local = statusOf(1, 1, 1, 2, 3, 4, 5) }}, ""},
		"conflict, three of four may be left": {edits{conflict, func(d *Dispute) { d.Local = statusOf(1, 1, 1, 2, 4, 5) }}, ""},
		"no conflict":                         {edits{conflict, func(d *Dispute) { d.Conflict = false }}, ""},

		"a confirmed leader of a past term": {edits{stale}, Abandoned},
		"a deposed leader":                  {edits{stale, func(d *Dispute) { d.PeerLeads = false }}, ""},
		"the leader of the committed term":  {edits{stale, func(d *Dispute) { d.Peer.Term = 5 }}, ""},
		"a past term of an unknown history": {edits{stale, func(d *Dispute) { d.Peer.History = 0 }}, ""},

		"formed from an outdated list":  {edits{second(1)}, SecondCluster},
		"formed without a listed peer":  {edits{second(1, 2, 3), func(d *Dispute) { d.Local.Members[1].Log = 0 }}, SecondCluster},
		"formed with another ID":        {edits{second(1), otherID}, SecondCluster},
		"restored automatically":        {edits{second(1), laterEpoch, func(d *Dispute) { d.Local.AutoRestored = true }}, SecondCluster},
		"restored by an operator":       {edits{second(1), laterEpoch}, ""},
		"restored by an operator again": {edits{second(1), func(d *Dispute) { d.Local.Epoch, d.Local.Origin, d.Peer.Epoch = 2, 2, 2 }}, ""},
		"formed without self-healing":   {edits{second(1), manual}, ""},
		"the peer has an old directory": {edits{second(1, 2, 3)}, ""},
		"the peer has been removed":     {edits{second(1), func(d *Dispute) { d.Local.Removed = []uint64{2} }}, ""},
		"the address has a new owner":   {edits{second(1), otherID, func(d *Dispute) { d.Local.Members[0].Token++ }}, ""},
		"added with a wrong address":    {edits{second(1), func(d *Dispute) { d.Peer.Members[0].Log = 0 }}, ""},

		"a voter beside a forced cluster":  {edits{forced}, ""},
		"a joiner beside a forced cluster": {edits{forced, func(d *Dispute) { d.Local.Members[0].Learner, d.Local.MembersIndex = true, 9 }}, Superseded},
	} {
		d := &Dispute{Peer: statusOf(2, 1, 1, 2, 3)}
		for _, edit := range c.edits {
			edit(d)
		}
		if got := Judge(d); got != c.want {
			t.Errorf("%s: the fault is %q, want %q", name, got, c.want)
		}
		if other := Judge(&Dispute{Local: d.Peer, Peer: d.Local, Conflict: d.Conflict, PeerLeads: d.Local.Leader == d.Local.MemberId}); other != "" && c.want != "" {
			t.Errorf("%s: the peer gives up its log too: %q", name, other)
		}
	}
}
