package main

import (
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestCountAbsentIncludesOtherRevisions(t *testing.T) {
	want := map[string]int64{"same": 1, "missing": 2, "moved": 3}
	if n := countAbsent(want, map[string]int64{"same": 1, "moved": 4, "extra": 5}); n != 2 {
		t.Errorf("got %d, want 2", n)
	}
}

func TestMigrationUnderLoadLosesNothing(t *testing.T) {
	tier.Etcd.Require(t)
	c := migrateConfig{Clusters: bench.Clusters{Members: 3, Engine: "badger", TargetList: "etcd34,etcd37"}, keys: 5000, rate: 200}
	results, err := runMigrations(t.Context(), c, slog.New(slog.DiscardHandler))
	must(t, err)
	for _, r := range results {
		must(t, r.check())
		if r.acknowledged == 0 || r.stopped < r.serving-r.finished {
			t.Errorf("%+v lacks writes, or the time in which no cluster served", r)
		}
	}
}
