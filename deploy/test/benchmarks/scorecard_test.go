package main

import (
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestScorecardComparesWithTheRightEtcd(t *testing.T) {
	figures := []score{
		{workload: "w", measure: "cost"},
		{workload: "w", measure: "cost", betterEtcd: true},
		{workload: "w", measure: "speed", betterEtcd: true, higherIsBetter: true},
	}
	contenders := []contender{
		{column: presentColumn, kind: harness.Compact}, {column: presentColumn, kind: harness.Split},
		{column: "etcd37", kind: harness.Etcd37}, {column: "etcd34", kind: harness.Etcd34},
	}
	rounds := [][][]float64{
		{{9, 9, 9000}, {2, 2, 2000}, {1, 1, 1000}},
		{{4, 4, 500}},
		{{8, 8, 500}},
		{{4, 4, 1000}},
	}
	var got strings.Builder
	must(t, writeScorecard(&got, scoreLines(figures, contenders, rounds)))
	const want = `| workload | mode | measure | quartet | etcd37 | etcd34 |
|---|---|---|---|---|---|
| w | compact | cost | 2 (0.25×) | 8 | 4 |
| w | compact | cost † | 2 (0.50×) | 8 | 4 |
| w | compact | speed † | 2000 (2.00×) | 500 | 1000 |
| w | split | cost | 4 (0.50×) | 8 | 4 |
| w | split | cost † | 4 (1.00×) | 8 | 4 |
| w | split | speed † | 500 (0.50×) | 500 | 1000 |

` + bench.SplitNote + "\n"
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}

func TestScorecardComparesSeparateGatewaysWithACompactMember(t *testing.T) {
	c := scorecard{Clusters: bench.Clusters{Targets: []harness.Kind{harness.Split, harness.Etcd37}}}
	contenders := c.contenders(scenario{split: true, separate: true}, nil)
	figures := []score{{workload: "w", measure: "speed"}, {workload: "w", measure: "cost", againstMember: true}}
	var got strings.Builder
	must(t, writeScorecard(&got, scoreLines(figures, contenders, [][][]float64{{{4, 4}}, {{8, 8}}, {{2, 2}}})))
	const want = `| workload | mode | measure | quartet | member | etcd37 |
|---|---|---|---|---|---|
| w | split | speed | 4 (0.50×) | 2 | 8 |
| w | split | cost ‡ | 4 (2.00×) | 2 | 8 |

` + bench.SplitNote + "\n"
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}

func TestScorecardReportsEveryInvalidFlag(t *testing.T) {
	c := defaultScorecard()
	c.TargetList, c.scenarios, c.rounds = "up", []string{"putt"}, 0
	c.objects, c.podSize, c.nodes = 0, "much", nodeClients-1
	err := c.check()
	for _, flag := range []string{"--targets", `--scenarios "putt"`, "--rounds", "--objects", "--pod-bytes", "--nodes"} {
		if err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%v does not name %s", err, flag)
		}
	}
}

func TestEveryScenarioRuns(t *testing.T) {
	tier.Long.Require(t)
	c := defaultScorecard()
	c.TargetList, c.Members, c.rounds, c.duration, c.loadKeys = "compact", 1, 1, time.Second, 1000
	c.scenarios, c.objects, c.podSize, c.fleetWatchers = append(defaultScenarioNames(), "size"), 1200, "5MB", 2000
	c.nodes = 1200
	if os.Geteuid() == 0 {
		c.scenarios = append(c.scenarios, "capacity")
	}
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	figures := 0
	for _, s := range scenarios {
		if s.membersMin <= c.Members && slices.Contains(c.scenarios, s.name) {
			figures += len(s.figures)
		}
	}
	if len(lines) != figures {
		t.Fatalf("%d lines for %d figures", len(lines), figures)
	}
	for _, l := range lines {
		// An idle member may use less than one clock tick, a tmpfs counts no written bytes, and a few clients may fit
		// into free memory. A CPU profile of one second may have no sample in the short serial stages of a list.
		mayBeZero := l.workload == "idle" || strings.HasPrefix(l.measure, "disk") || strings.HasPrefix(l.measure, "memory per") ||
			strings.HasPrefix(l.measure, "members' CPU") || l.workload == serialFigures[0].workload
		if value := l.values[presentColumn]; !(value > 0 || mayBeZero && value == 0) {
			t.Errorf("%s, %s: %v", l.workload, l.measure, value)
		}
	}
}

// TestHeadlineScenariosRunWithSeparateDaemons covers the scenarios from which the README takes its figures for the split mode.
func TestHeadlineScenariosRunWithSeparateDaemons(t *testing.T) {
	tier.Long.Require(t)
	names := []string{"pods", "nodes", "put", "light"}
	if os.Geteuid() == 0 {
		names = append(names, "capacity")
	}
	for _, name := range names {
		c := defaultScorecard()
		c.TargetList, c.Members, c.rounds, c.duration = "split", 1, 1, time.Second
		c.scenarios, c.objects, c.nodes = []string{name}, 1200, 1200
		lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
		must(t, err)
		if !slices.ContainsFunc(lines, func(l scoreLine) bool { return l.mode == harness.Split && l.values[presentColumn] > 0 }) {
			t.Errorf("%s has no figure for separate daemons: %v", name, lines)
		}
	}
}

func TestScalingTheGatewaysSpreadsWatchersAndCancelsNone(t *testing.T) {
	tier.Long.Require(t)
	c := defaultScorecard()
	c.TargetList, c.scenarios, c.rounds = "compact", []string{"elasticity"}, 1
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	share, canceled, wrong := lines[0].values[presentColumn], lines[1].values[presentColumn], lines[2].values[presentColumn]
	if share > 45 || canceled != 0 || wrong != 0 {
		t.Errorf("the largest share was %.0f %%, %v watches were canceled, and %v events were missed or repeated", share, canceled, wrong)
	}
}

func TestGatewaysServeTheHotKeysOfLargeData(t *testing.T) {
	tier.Long.Require(t)
	c := defaultScorecard()
	c.TargetList, c.scenarios, c.rounds, c.duration = "compact", []string{"hotkeys"}, 1, 3*time.Second
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	lines = slices.DeleteFunc(lines, func(l scoreLine) bool { return !strings.Contains(l.measure, "reach no store") })
	if len(lines) != 4 || slices.ContainsFunc(lines, func(l scoreLine) bool { return l.values[presentColumn] < 95 }) {
		t.Errorf("too many reads reach a store: %v", lines)
	}
}

func TestRepairTakesAtMost15Seconds(t *testing.T) {
	tier.Long.Require(t)
	c := defaultScorecard()
	c.scenarios, c.rounds = []string{"repair"}, 1
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	if len(lines) != 2 {
		t.Fatalf("got %v, want one line for each deployment mode", lines)
	}
	for _, l := range lines {
		if seconds := l.values[presentColumn]; seconds <= 0 || seconds > 15 {
			t.Errorf("the repair of a %s member took %.1f s", l.mode, seconds)
		}
	}
}
