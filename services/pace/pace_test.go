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
		"a huge, patient one":     {patient: true, before: 100_000, first: 1, want: 2 * holdMax},
		"enough of a huge one":    {before: 100_000, first: batchEnough},
		"few callers":             {before: 40, first: 1},
		"a crowd that is there":   {before: 200, first: 150},
		"a crowd of long ago":     {before: 200, first: 1, idle: time.Second},
		"a crowd that comes back": {before: 200, first: 1, perMilli: 50, want: 3 * time.Millisecond},
		"a crowd that has left":   {before: 200, first: 1, want: 10 * time.Millisecond},
		"a huge one":              {before: 100_000, first: 1, want: holdMax},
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
	for _, c := range []struct{ perMilli, batches int }{{0, 6}, {5, 150}, {30, 400}} {
		synctest.Test(t, func(t *testing.T) {
			var p Pacer
			p.Sent(1000)
			for range c.batches {
				held(t, &p, 1, c.perMilli)
			}
			if got := held(t, &p, 1, c.perMilli); got > time.Duration(min(c.perMilli, 4))*time.Millisecond {
				t.Errorf("%d callers a millisecond are held for %v, %d batches after a burst", c.perMilli, got, c.batches)
			}
		})
	}
}
