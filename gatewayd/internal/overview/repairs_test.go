package overview

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func TestSummaryExplainsRepairs(t *testing.T) {
	var view cluster.View
	for id := range uint64(3) {
		view.Members = append(view.Members, cluster.Member{Member: &consensuspb.Member{Id: id + 1, Log: 1, Replaced: []int64{60}, ReplaceCause: "no log"}})
	}
	running := answers{ordered: &consensuspb.Status{}, kept: &storepb.Status{Fenced: "bad\n\x1bblock", Transfer: "copying", Kept: []string{"old"}}}
	wiped := answers{inquiry: &consensuspb.InquireResponse{Waits: "no leader"}}
	c := new(Server).summarize(view, []answers{running, wiped, wiped}, &findings{})
	for _, text := range []struct{ got, want string }{
		{c.Members[0].Trouble, "fenced: bad block; copying"},
		{c.Members[0].RunningRepair, "state transfer: copying"},
		{c.Members[1].Trouble, "consensusd is waiting: no leader"},
		{strings.Join(c.Members[0].Repairs, "|"), `1970-01-01T00:01:00Z: no log|keeps a replaced store in "old"`},
	} {
		if !strings.Contains(text.got, text.want) {
			t.Errorf("%q lacks %q", text.got, text.want)
		}
	}
	outdated := answers{ordered: &consensuspb.Status{Unlisted: []string{"m4"}}}
	warning := new(Server).summarize(view, []answers{outdated, wiped, wiped}, &findings{}).Members[0].Warning
	if !strings.Contains(warning, "m4") {
		t.Errorf("the warning is %q", warning)
	}
}
