package main

import (
	"log/slog"
	"runtime"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestBackupMeasuresEveryFigure(t *testing.T) {
	tier.Long.Require(t)
	if runtime.GOOS != "linux" {
		t.Skip("the memory is read from /proc")
	}
	cfg := backupConfig{
		Clusters: bench.Clusters{Members: 1, Engine: "badger", Targets: []harness.Kind{harness.Compact}},
		rate:     100, rounds: 1, period: 2 * time.Second, revisions: 5000, keys: 100,
	}
	results, err := runBackup(t.Context(), cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	// The backup writes once a second, so some put waits for at least half a second.
	r := results[0]
	if r.lagMax < time.Second/2 || r.with[0].P99 == 0 || r.without[0].P99 == 0 || r.restored != 5000 || r.restorePeakMem == 0 {
		t.Errorf("got %+v", r)
	}
}
