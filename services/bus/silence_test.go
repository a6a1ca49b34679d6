package bus_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/bus"
)

func TestReaderReportsABusThatDeliversNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(1)
		var publishing atomic.Bool
		r := bus.NewReader(bus.ReaderConfig{ClusterID: 1, Subscriber: h.news, Pull: h.pull, Publishing: publishing.Load})
		go func() { _ = r.Run(t.Context(), newChecker()) }()
		for _, phase := range []struct {
			name       string
			lasts      time.Duration
			publishing bool
			heartbeats uint64 // the ID of their cluster; 0 if none arrive
			silent     bool
		}{
			{name: "an idle cluster", lasts: time.Minute, publishing: true, heartbeats: 1},
			{name: "a dead publisher before an election", lasts: 3 * time.Second, publishing: true},
			{name: "a long election", lasts: time.Minute},
			{name: "a new publisher that starts late", lasts: 3 * time.Second, publishing: true},
			{name: "a publisher whose batches are lost", lasts: 3 * time.Second, publishing: true, silent: true},
			{name: "the first batch", lasts: bus.HeartbeatEvery, publishing: true, heartbeats: 1},
			{name: "only batches of another cluster", lasts: 6 * time.Second, publishing: true, heartbeats: 2, silent: true},
		} {
			publishing.Store(phase.publishing)
			for range phase.lasts / bus.HeartbeatEvery {
				if phase.heartbeats != 0 {
					b := h.heartbeat()
					b.ClusterId = phase.heartbeats
					_ = h.news.Publish(t.Context(), b)
				}
				time.Sleep(bus.HeartbeatEvery)
			}
			if r.Silent() != phase.silent {
				t.Errorf("after %s, Silent is %v", phase.name, r.Silent())
			}
		}
	})
}
