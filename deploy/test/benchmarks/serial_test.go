package main

import (
	"regexp"
	"slices"
	"testing"

	"github.com/google/pprof/profile"
)

func TestSampleCountsForItsInnermostStage(t *testing.T) {
	sample := func(count int64, innermostFirst ...string) *profile.Sample {
		s := &profile.Sample{Value: []int64{count}}
		for _, name := range innermostFirst {
			s.Location = append(s.Location, &profile.Location{Line: []profile.Line{{Function: &profile.Function{Name: name}}}})
		}
		return s
	}
	cpu := &profile.Profile{Sample: []*profile.Sample{
		sample(1, "memmove", "x.send"),
		sample(2, "memmove", "x.apply.func1", "x.send"),
		sample(2, "x.apply"),
		sample(3, "x.worker"),
	}}
	var stages []stage
	for _, name := range []string{"send", "apply", "idle"} {
		stages = append(stages, stage{name, regexp.MustCompile(name)})
	}
	got := stageShares(cpu, stages)
	if want := []float64{0.125, 0.5, 0}; !slices.Equal(got, want) {
		t.Errorf("got the shares %v, want %v", got, want)
	}
}
