package overview

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// destructive matches the steps that can lose data or split a cluster.
var destructive = regexp.MustCompile(`force-new-cluster|member (replace|recover)|log repair|restore|salvage`)

// states has the responses of a voter by a letter: running, silent, without a log, and foreign.
var states = map[rune]answers{
	'r': {ordered: &consensuspb.Status{}, kept: &storepb.Status{}},
	's': {},
	'w': {inquiry: &consensuspb.InquireResponse{Waits: "no leader"}},
	'f': {foreign: true},
}

func votersIn(letters string) (view cluster.View, all []answers) {
	for i, letter := range letters {
		view.Members = append(view.Members, cluster.Member{Member: &consensuspb.Member{Id: uint64(i + 1), Name: string(letter), Log: 1}})
		all = append(all, states[letter])
	}
	return view, all
}

// TestNoAdviceCanSplitACluster tries all states of up to five voters.
func TestNoAdviceCanSplitACluster(t *testing.T) {
	clusters := []string{""}
	for len(clusters) > 0 {
		letters := clusters[0]
		clusters = clusters[1:]
		for letter := range states {
			if len(letters) < 5 {
				clusters = append(clusters, letters+string(letter))
			}
		}
		text := advice(votersIn(letters))
		quorum := len(letters)/2 + 1
		running := strings.Count(letters, "r")
		if (text == "") != (running == 0 || running >= quorum) {
			t.Errorf("%s gets the advice %q", letters, text)
		}
		mayServe := running+strings.Count(letters, "s") >= quorum || strings.Contains(letters, "f")
		step := destructive.FindStringIndex(text)
		if text != "" && mayServe != (step == nil) {
			t.Errorf("%s may serve: %t, but gets the advice %q", letters, mayServe, text)
		}
		if step != nil && !strings.Contains(text[:step[0]], "To prove") {
			t.Errorf("%s gets no proof before the step: %q", letters, text)
		}
	}
}

func TestAdviceNamesOnlyCompleteMembers(t *testing.T) {
	view, all := votersIn("rsww")
	view.Members[1].PendingVoter = true
	all[1] = answers{ordered: &consensuspb.Status{First: 9}, kept: &storepb.Status{}}
	text := advice(view, all)
	if !strings.Contains(text, "complete data (r)") {
		t.Errorf("the advice is %q", text)
	}
	all[0].kept = &storepb.Status{Fenced: "corrupt"}
	text = advice(view, all)
	if strings.Contains(text, "force") || !strings.Contains(text, "salvage") {
		t.Errorf("without a complete member, the advice is %q", text)
	}
}

func TestRemedyFitsTheTrouble(t *testing.T) {
	for name, c := range map[string]struct {
		change         func(*answers)
		severity, want string
	}{
		"stopped":         {func(a *answers) { *a = answers{} }, "ticket", "start"},
		"no consensusd":   {func(a *answers) { a.ordered = nil }, "ticket", "start"},
		"no store":        {func(a *answers) { a.kept = nil }, "ticket", "start"},
		"no lessor":       {func(a *answers) { a.lent = nil }, "ticket", "start"},
		"no log":          {func(a *answers) { *a = states['w'] }, "ticket", "keep"},
		"other history":   {func(a *answers) { *a = states['f'] }, "page", "keep"},
		"engine swap":     {func(a *answers) { a.kept.Activity = "converting" }, "ticket", "wait"},
		"state transfer":  {func(a *answers) { a.kept.Transfer = "50%" }, "ticket", "wait"},
		"filling":         {func(a *answers) { a.kept.Filling = true }, "ticket", "wait"},
		"fenced":          {func(a *answers) { a.kept.Fenced = "corrupt" }, "ticket", "keep"},
		"waiting store":   {func(a *answers) { a.kept.Waiting = "no room" }, "ticket", "keep"},
		"stalled disk":    {func(a *answers) { a.ordered.SlowestWrite = int64(time.Minute) }, "ticket", "check that disk"},
		"detached store":  {func(a *answers) { a.ordered.StoreMissing = true }, "ticket", "read the log"},
		"cut-off lessor":  {func(a *answers) { a.lent.Leaderless = true }, "ticket", "read the log"},
		"detached lessor": {func(a *answers) { a.lent.StoreLost = true }, "ticket", "read the log"},
		"behind":          {func(a *answers) { a.ejected = true }, "ticket", "let the store catch up"},
		"NOSPACE":         {func(a *answers) { a.kept.Alarms = []*storepb.Alarm{{Type: 1}} }, "page", "raise the quota"},
		"CORRUPT":         {func(a *answers) { a.kept.Alarms = []*storepb.Alarm{{Type: 2}} }, "page", "keep"},
	} {
		a := answers{ordered: &consensuspb.Status{Leader: 1}, kept: &storepb.Status{}, lent: &leasepb.Status{}}
		c.change(&a)
		view, _ := votersIn("r")
		var all findings
		new(Server).summarize(view, []answers{a}, &all)
		found := all.List
		if len(found) != 1 || found[0].Severity != c.severity || !strings.HasPrefix(found[0].Remedy, c.want) || destructive.MatchString(found[0].Remedy) {
			t.Errorf("%s: the findings are %v, want a %s whose remedy begins with %q", name, found, c.severity, c.want)
		}
	}
}
