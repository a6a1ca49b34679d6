package main

import (
	"testing"
	"time"
)

func TestLongestGap(t *testing.T) {
	for name, c := range map[string]struct {
		events []int64
		want   time.Duration
	}{
		"no event":                        {nil, 10},
		"gaps before the start":           {[]int64{0, 11, 14, 17, 20}, 3},
		"a late response, then an outage": {[]int64{11, 18, 19}, 7},
		"no recovery":                     {[]int64{9, 11}, 9},
		"recovery after the end":          {[]int64{11, 25, 90}, 14},
	} {
		var events []time.Time
		for _, e := range c.events {
			events = append(events, time.Unix(0, e))
		}
		if got := longestGap(events, time.Unix(0, 10), time.Unix(0, 20)); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestOneFailureAmongTheRoundsIsReported(t *testing.T) {
	if got := (score{summed: true}).reduce([][]float64{{0}, {1}, {0}}, 0); got != 1 {
		t.Errorf("got %v, want 1", got)
	}
}
