package main

import (
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// smallScorecard returns the settings for one short round on little data.
func smallScorecard() scorecard {
	c := defaultScorecard()
	c.rounds = 1
	c.duration = time.Second
	c.loadKeys = 1000
	c.objects = 1200
	c.shrink = 10
	return c
}

// TestEveryScenarioRuns runs each scenario on compact members. The scenarios from which the README takes its figures run
// on separate daemons as well.
func TestEveryScenarioRuns(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	withOwnTest := []string{"flood", "limited-put", "limited-updates"}
	alsoSplit := []string{"pods", "put", "light", "capacity"}
	for _, s := range scenarios {
		if !slices.Contains(withOwnTest, s.name) {
			t.Run(s.name+"/compact", func(t *testing.T) { checkScenario(t, s, "compact") })
		}
		if slices.Contains(alsoSplit, s.name) {
			t.Run(s.name+"/split", func(t *testing.T) { checkScenario(t, s, "split") })
		}
	}
}

// checkScenario runs a scenario on its smallest cluster, and requires a value for each of its figures.
func checkScenario(t *testing.T, s scenario, target string) {
	if s.cgroups && os.Geteuid() != 0 {
		t.Skip("creating cgroups needs root")
	}
	t.Parallel()
	c := smallScorecard()
	c.TargetList = target
	c.Members = max(1, s.membersMin)
	c.scenarios = []string{s.name}
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	if len(lines) != len(s.figures) {
		t.Fatalf("%d lines for %d figures", len(lines), len(s.figures))
	}
	for _, l := range lines {
		// The summed figures count failures. An idle member may use less than one clock tick, and a tmpfs counts no
		// written bytes.
		mayBeZero := l.summed || l.workload == "idle" || strings.HasPrefix(l.measure, "members' CPU") || strings.HasPrefix(l.measure, "disk")
		value, measured := l.values[presentColumn]
		if !measured || string(l.mode) != target || !(value > 0 || mayBeZero && value == 0) {
			t.Errorf("%s on %s, %s: %v", l.workload, l.mode, l.measure, l.values)
		}
	}
}
