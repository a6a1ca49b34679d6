package lease_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
)

func TestProbesOfThePrimaryShareOneStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(3)
		defer m.stop()
		primary := m.lessors[0]
		primary.set(true)
		r := lease.NewRenewer(m, time.Minute, slog.New(slog.DiscardHandler))
		go r.Run(t.Context())
		for _, stalled := range []bool{false, true, false} {
			primary.stalled = stalled
			err := r.AwaitPrimary(t.Context())
			if (err != nil) != stalled {
				t.Errorf("the probe of a lessor with stalled = %t returned %v", stalled, err)
			}
		}
		if primary.streams != 1 || len(primary.batches) != 3 {
			t.Errorf("three probes made %d streams and %d batches", primary.streams, len(primary.batches))
		}

		primary.set(false)
		time.AfterFunc(3*time.Second, func() { m.lessors[1].set(true) })
		err := r.AwaitPrimary(t.Context())
		if err != nil || len(m.lessors[1].batches) == 0 {
			t.Errorf("the probe has not waited for the next primary: %v", err)
		}

		m.stop()
		began := time.Now()
		err = r.AwaitPrimary(t.Context())
		if err == nil || time.Since(began) > time.Second {
			t.Errorf("without a lessor, the probe returned %v after %v", err, time.Since(began))
		}
	})
}
