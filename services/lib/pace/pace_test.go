package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

// held is how long a batch waits whose callers are first, and perMilli more each millisecond.
func held(t *testing.T, p *Pacer, first, perMilli int) time.Duration {
	began := time.Now()
	gathered := func() int { return first + perMilli*int(time.Since(began).Milliseconds()) }
	p.Wait(t.Context(), gathered)
	p.Sent(gathered())
	return time.Since(began)
}

func TestWhoIsHeldBack(t *testing.T) {
	for name, c := range map[string]struct {
		before, first, perMilli int
		idle, want              time.Duration
		patient                 bool
	}{
		"a patient crowd":         {patient: true, before: 200, first: 150, perMilli: 10, want: 4 * time.Millisecond},
		"a huge, patient one":     {patient: true, before: 100_000, first: 2, want: 2 * holdMax},
		"enough of a huge one":    {before: 100_000, first: batchEnough},
		"few callers":             {before: 40, first: 2},
		"a crowd that is there":   {before: 200, first: 150},
		"a crowd of long ago":     {before: 200, first: 2, idle: time.Second},
		"a crowd that comes back": {before: 200, first: 2, perMilli: 50, want: 3 * time.Millisecond},
		"a crowd that has left":   {before: 200, first: 2, want: 10 * time.Millisecond},
		"a huge one":              {before: 100_000, first: 2, want: holdMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := Pacer{Patient: c.patient, crowd: c.before, last: time.Now().Add(-c.idle)}
			if got := held(t, &p, c.first, c.perMilli); got != c.want {
				t.Errorf("%s: held for %v, want %v", name, got, c.want)
			}
		})
	}
}

// TestHoldingEnds: a burst must not leave steady callers waiting for each other for good.
func TestHoldingEnds(t *testing.T) {
	for _, c := range []struct{ perMilli, batches int }{{0, 15}, {5, 150}, {30, 400}} {
		synctest.Test(t, func(t *testing.T) {
			var p Pacer
			p.Sent(1000)
			for range c.batches {
				held(t, &p, 2, c.perMilli)
			}
			if got := held(t, &p, 2, c.perMilli); got > time.Duration(min(c.perMilli, 4))*time.Millisecond {
				t.Errorf("%d callers a millisecond are held for %v, %d batches after a burst", c.perMilli, got, c.batches)
			}
		})
	}
}

func TestLoneCallerIsNotDelayedAfterABurst(t *testing.T) {
	for _, patient := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p := Pacer{Patient: patient}
			p.Sent(1000)
			for i := range 10 {
				if got := held(t, &p, 1, 0); got != 0 {
					t.Errorf("patient %v: request %d was delayed by %v", patient, i, got)
				}
			}
		})
	}
}

func TestLoneCallerEndsOnlyAnOldBurst(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{0: 3 * time.Millisecond, burstGap: 0} {
		synctest.Test(t, func(t *testing.T) {
			var p Pacer
			p.Sent(200)
			time.Sleep(pause)
			held(t, &p, 1, 0)
			if pause > 0 {
				held(t, &p, 2, 0) // a batch is delayed only shortly after another batch
			}
			if got := held(t, &p, 2, 50); got != want {
				t.Errorf("%v after a burst, a batch was delayed by %v, want %v", pause, got, want)
			}
		})
	}
}
