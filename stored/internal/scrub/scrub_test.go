package scrub

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

func TestScrubRetriesAfterAnIOError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
			if failing.Load() {
				return errorfs.ErrInjected
			}
			return nil
		}))
		if err := rowstore.Create(disk, "/s"); err != nil {
			t.Fatal(err)
		}
		rows, err := rowstore.Open(rowstore.Config{FS: disk, Dir: "/s", OpenIndex: func(string, func(error)) (engine.Engine, error) { return memory.New(), nil }})
		if err != nil {
			t.Fatal(err)
		}
		defer rows.Close()
		failing.Store(true)
		s := &Scrubber{Interval: time.Hour, Log: slog.New(slog.DiscardHandler), Bytes: prometheus.NewCounter(prometheus.CounterOpts{Name: "bytes"})}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- s.Run(ctx, rows) }()
		if synctest.Wait(); s.finished.Load() != 0 {
			t.Error("a scrub finished without reading a file")
		}
		failing.Store(false)
		time.Sleep(s.Interval + time.Second)
		cancel()
		if err := <-ended; err != nil || s.finished.Load() == 0 {
			t.Errorf("the scrubber returned %v, and finished at %d", err, s.finished.Load())
		}
	})
}
