package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestLimitedScenariosPutEachMemberIntoOneCgroup(t *testing.T) {
	tier.Release.Require(t)
	if os.Geteuid() != 0 {
		t.Skip("creating cgroups needs root")
	}
	t.Parallel()
	c := smallScorecard()
	for _, name := range []string{"limited-put", "limited-updates"} {
		s := scenarios[slices.Index(scenarioNames(), name)]
		run := s.run
		s.run = func(ctx context.Context, trial *trial) []float64 {
			values := run(ctx, trial)
			requireOneCgroupPerMember(t, trial.cluster)
			return values
		}
		j := c.trialJob(s, contender{column: presentColumn, kind: harness.Split})
		results, err := runJobs(t.Context(), &c.Clusters, slog.New(slog.DiscardHandler), 1, []job{j})
		must(t, err)
		if values := results[0][0]; len(values) != len(s.figures) || !(slices.Min(values) > 0) {
			t.Errorf("%s measured %v", name, values)
		}
	}
}

// requireOneCgroupPerMember checks that each member's daemons share a cgroup, and that all other processes are in the test's.
func requireOneCgroupPerMember(t *testing.T, cluster *harness.Cluster) {
	cgroupOf := func(pid int) string {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
		must(t, err)
		return string(text)
	}
	own := cgroupOf(os.Getpid())
	names := make(map[string][]string) // by cgroup
	for _, p := range cluster.Processes() {
		if cgroup := cgroupOf(p.PID); cgroup != own {
			names[cgroup] = append(names[cgroup], p.Name)
		}
	}
	var got []string
	for _, group := range names {
		slices.Sort(group)
		got = append(got, strings.Join(group, "+"))
	}
	slices.Sort(got)
	want := []string{"consensusd-1+leased-1+stored-1", "consensusd-2+leased-2+stored-2", "consensusd-3+leased-3+stored-3"}
	if !slices.Equal(got, want) {
		t.Errorf("the cgroups contain %v, want %v", got, want)
	}
}
