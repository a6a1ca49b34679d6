package main

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestDaemonsOfALimitedMemberShareOneQuota(t *testing.T) {
	tier.Long.Require(t)
	if os.Geteuid() != 0 {
		t.Skip("creating cgroups needs root")
	}
	c := defaultScorecard()
	c.TargetList = "split"
	c.scenarios = []string{"limited-put", "limited-updates"}
	c.Members = 1
	c.rounds = 1
	c.duration = 3 * time.Second
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	if len(lines) != len(limitedPutFigures)+len(limitedUpdatesFigures) {
		t.Fatalf("got %v, want one line for each figure", lines)
	}
	// The margin covers clock ticks and a partial period of the quota.
	const millisPerSecondMax = 1.15 * memberCores * 1000
	for _, l := range lines {
		value := l.values[presentColumn]
		if !(value > 0) || l.measure == limitedMembersMeasure && max(value, l.values[memberColumn]) > millisPerSecondMax {
			t.Errorf("%s, %s: %v", l.workload, l.measure, l.values)
		}
	}
}
