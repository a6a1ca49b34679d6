package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestFailedJobIsCleanedUpAndSparesTheOthers(t *testing.T) {
	tier.Release.Require(t)
	c, errBroken := bench.Clusters{Members: 1}, errors.New("broken")
	var started []*fixture
	measure := func(ctx context.Context, f *fixture) ([]float64, error) {
		f.tasks.Go(func() { <-ctx.Done() })
		if started = append(started, f); len(started) == 2 {
			return nil, errBroken
		}
		return []float64{float64(len(started))}, nil
	}
	j := job{"job", c.Options(harness.Compact, nil), measure}
	results, err := runJobs(t.Context(), &c, slog.New(slog.DiscardHandler), 2, []job{j, j})
	if !errors.Is(err, errBroken) || !slices.Equal(slices.Concat(results[0]...), []float64{1, 3}) || len(results[1]) != 0 {
		t.Errorf("got %v, %v", results, err)
	}
	for i, f := range started {
		if _, err := os.Stat(f.cluster.Dir()); err == nil || len(f.cluster.Processes()) > 0 || f.client.Ctx().Err() == nil {
			t.Errorf("cluster %d has left its directory, a process or its client", i+1)
		}
	}
}
