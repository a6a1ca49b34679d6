package stored_test

import (
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/stored"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// measuredIndex counts the calls of Size, for which an engine may list its directory.
type measuredIndex struct {
	engine.Engine
	calls *atomic.Int64
}

func (e measuredIndex) Size() int64 {
	e.calls.Add(1)
	return e.Engine.Size()
}

func TestPollsMeasureTheIndexAtMostOnce(t *testing.T) {
	var calls atomic.Int64
	c := newCluster(t)
	metrics := prometheus.NewRegistry()
	deps := stored.Deps{Metrics: metrics}.WithIndex(func(e engine.Engine) engine.Engine { return measuredIndex{e, &calls} })
	r := startWith(t, c.log, config(stored.EngineMemory, ""), deps, inprocServer)
	c.waitUntil("the store serves", func() bool { return !c.status(r.client).Filling })
	calls.Store(0)
	expect := func(poll string, want int64, err error) {
		t.Helper()
		got := calls.Swap(0)
		if got != want || err != nil {
			t.Errorf("%s measures the index %d times, want %d; error: %v", poll, got, want, err)
		}
	}

	_, err := r.client.GetStatus(c.ctx, &storepb.GetStatusRequest{})
	expect("a status", 1, err)
	_, err = r.client.GetStatus(c.ctx, &storepb.GetStatusRequest{WithoutDiskBytes: true})
	expect("a status without the disk size", 0, err)
	_, err = metrics.Gather()
	expect("a scrape", 1, err)
}
