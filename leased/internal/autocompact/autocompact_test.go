package autocompact

import (
	"fmt"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for _, c := range []struct {
		mode, retention string
		want            Policy
		bad             bool
	}{
		{mode: "periodic", retention: "0"},
		{mode: "periodic", retention: "2", want: Policy{Period: 2 * time.Hour}},
		{mode: "periodic", retention: "30m", want: Policy{Period: 30 * time.Minute}},
		{mode: "revision", retention: "1000", want: Policy{Revisions: 1000}},
		{mode: "periodic", retention: "1h", want: Policy{Period: time.Hour}},
		{mode: "", retention: ""},
		{mode: "periodic", retention: "5124096", want: Policy{Period: 2562047 * time.Hour}}, // would overflow to 25 minutes
		{mode: "revision", retention: "1h", bad: true},
		{mode: "periodic", retention: "-1", bad: true},
		{mode: "periodic", retention: "soon", bad: true},
		{mode: "daily", retention: "1", bad: true},
	} {
		got, err := Parse(c.mode, c.retention)
		if got != c.want || (err != nil) != c.bad {
			t.Errorf("%s %s: %+v, %v", c.mode, c.retention, got, err)
		}
	}
}

// run shows what is compacted when, with a revision per minute.
func run(p Policy, span time.Duration) (all []string) {
	s := newSchedule(p, 0)
	_, step := p.interval()
	for now := time.Duration(0); now <= span; now += step {
		if target := s.next(now, int64(now/time.Minute)+1); target > 0 {
			s.compacted(now, target)
			all = append(all, fmt.Sprintf("%d at %v", target, now))
		}
	}
	return all
}

func TestPeriodic(t *testing.T) {
	want := "[1 at 10m0s 11 at 20m0s 21 at 30m0s]"
	if got := fmt.Sprint(run(Policy{Period: 10 * time.Minute}, 35*time.Minute)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	// Beyond an hour: once the retention has passed, then every hour.
	want = "[1 at 3h0m0s 61 at 4h0m0s 121 at 5h0m0s]"
	if got := fmt.Sprint(run(Policy{Period: 3 * time.Hour}, 5*time.Hour+30*time.Minute)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRevisions(t *testing.T) {
	want := "[1 at 10m0s 6 at 15m0s 11 at 20m0s]"
	if got := fmt.Sprint(run(Policy{Revisions: 10}, 20*time.Minute)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
