package overview

import (
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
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
		summary := summarize(cluster.View{Members: []cluster.Member{{Member: &consensuspb.Member{Id: 1, Log: 1}}}}, []answers{a}, &found)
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
