package main

import (
	"log/slog"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestFloodFailsNoRequestAndLosesNoLease(t *testing.T) {
	tier.Release.Require(t)
	c := defaultScorecard()
	c.TargetList, c.scenarios, c.rounds, c.duration = "compact", []string{"flood"}, 1, 2*quietLeaseSeconds*time.Second
	lines, err := runScorecard(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	if len(lines) != len(floodFigures()) {
		t.Fatalf("got %d figures, want %d", len(lines), len(floodFigures()))
	}
	for _, line := range lines {
		// The summed figures count failures. The others are latencies and rates.
		if got := line.values[presentColumn]; line.summed && got != 0 || !line.summed && !(got > 0) {
			t.Errorf("%s: %s: got %v", line.workload, line.measure, got)
		}
	}
}
