package overview

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func TestWiringFindings(t *testing.T) {
	row := func(id uint64, name, consensus, daemons string) cluster.Member {
		return cluster.Member{Reachable: true, Member: &consensuspb.Member{
			Id: id, Log: id, Name: name, ConsensusAddress: consensus, StoreAddress: daemons + ":2481", LeaseAddress: daemons + ":2482",
		}}
	}
	serving := func(store, lessor uint64) answers {
		return answers{ordered: &consensuspb.Status{}, kept: &storepb.Status{MemberId: store}, lent: &leasepb.Status{MemberId: lessor}}
	}
	correct := row(2, "m2", "b:2480", "b")
	for name, c := range map[string]struct {
		second  cluster.Member
		answers answers
		remedy  string
	}{
		"correct":                     {correct, serving(2, 2), ""},
		"starting":                    {correct, serving(0, 0), ""},
		"dead":                        {correct, answers{}, ""},
		"the ID of a removed member":  {correct, serving(9, 9), ""},
		"a relayed lessor":            {correct, answers{lent: &leasepb.Status{MemberId: 1}}, ""},
		"added":                       {cluster.Member{Member: &consensuspb.Member{Id: 2}}, answers{}, ""},
		"beside its predecessor":      {row(2, "m1", "a:2480", "a"), serving(1, 1), ""},
		"dead on a single host":       {row(2, "m2", "a:3480", "127.0.0.1"), answers{}, ""},
		"loopback on another host":    {row(2, "m2", "b:2480", "127.0.0.1"), answers{}, "store= in --member"},
		"one address for two members": {row(2, "m2", "b:2480", "a"), serving(1, 1), "unique address"},
		"another member's store":      {correct, serving(1, 2), "b:2480 first in --member-consensus"},
		"another member's lessor":     {correct, serving(2, 1), "b:2480 as --consensus"},
	} {
		view := cluster.View{Members: []cluster.Member{row(1, "m1", "a:2480", "a"), c.second}}
		var all findings
		all.addWiring(view, []answers{serving(1, 1), c.answers})
		found := all.List
		if (len(found) == 0) != (c.remedy == "") || (len(found) > 0 && !strings.Contains(found[0].Remedy, c.remedy)) {
			t.Errorf("%s: got %v, want the remedy %q", name, found, c.remedy)
		}
	}
}
