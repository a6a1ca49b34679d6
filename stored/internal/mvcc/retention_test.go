package mvcc

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRetentionDelaysOnlyThePurgeOfNeededRevisions(t *testing.T) {
	const compact = 7
	const read = 5 * time.Second
	// Each later revision is omitted from the change feed, and a gateway reads it.
	omitLater := func(r *Retention) {
		r.Begin(compact)
		for i := range int64(retentionMax / time.Second) {
			time.AfterFunc(time.Duration(i)*time.Second, func() {
				r.Begin(compact + 1 + i)
				r.Hold(compact + 1 + i)()
			})
		}
	}
	twoReaders := func(r *Retention) {
		time.AfterFunc(read, r.Hold(compact))
		r.Hold(compact)()
	}
	feedCatchesUp := func(unpublished, received int64) func(*Retention) {
		return func(r *Retention) {
			began := time.Now()
			r.OldestFeed = func() int64 {
				if time.Since(began) < read {
					return received
				}
				return compact
			}
			r.Unpublished(unpublished)
		}
	}
	for name, c := range map[string]struct {
		use  func(*Retention)
		want time.Duration
	}{
		"unused":            {func(*Retention) {}, 0},
		"no reader":         {func(r *Retention) { r.Begin(compact + 1) }, retentionIdle},
		"a reader":          {func(r *Retention) { time.AfterFunc(read, r.Hold(compact)) }, read + retentionIdle},
		"two readers":       {twoReaders, read + retentionIdle},
		"a stuck reader":    {func(r *Retention) { r.Hold(compact) }, retentionMax},
		"a later reader":    {func(r *Retention) { r.Hold(compact + 1) }, 0},
		"later omissions":   {omitLater, retentionIdle},
		"a hand-over":       {func(r *Retention) { r.Handover(compact - 1) }, handoverIdle},
		"a late gateway":    {feedCatchesUp(compact+5, compact-1), read},
		"a current gateway": {feedCatchesUp(compact+5, compact), 0},
		"a gateway that lacks only published events": {feedCatchesUp(compact-1, compact-1), 0},
		"a later hand-over":                          {func(r *Retention) { r.Handover(compact) }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r Retention
			c.use(&r)
			began := time.Now()
			err := r.Wait(t.Context(), compact)
			if err != nil || time.Since(began) != c.want {
				t.Errorf("%s: waited %v, want %v; %v", name, time.Since(began), c.want, err)
			}
		})
	}
}

func TestRetentionStaysSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Retention
		for revision := range int64(10_000) {
			r.Begin(revision)
			time.Sleep(time.Millisecond)
		}
		if len(r.expected) > int(retentionIdle/retentionPoll)+1 {
			t.Errorf("%d reads are expected", len(r.expected))
		}
	})
}
