package mvcc

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRetentionDelaysAPurgeOnlyForOmittedEvents(t *testing.T) {
	const read = 5 * time.Second
	for name, c := range map[string]struct {
		use  func(*Retention)
		want time.Duration
	}{
		"nothing omitted": {func(r *Retention) { r.Hold(7) }, 0},
		"no reader":       {func(r *Retention) { r.Begin(7) }, retentionIdle},
		"a later reader":  {func(r *Retention) { r.Begin(7); r.Hold(8) }, retentionIdle},
		"a reader":        {func(r *Retention) { r.Begin(7); time.AfterFunc(read, r.Hold(7)) }, read + retentionIdle},
		"a stuck reader":  {func(r *Retention) { r.Begin(7); r.Hold(7) }, retentionMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r Retention
			c.use(&r)
			began := time.Now()
			if err := r.Wait(t.Context(), 1); err != nil || time.Since(began) != c.want {
				t.Errorf("%s: waited %v, want %v; %v", name, time.Since(began), c.want, err)
			}
		})
	}
}
