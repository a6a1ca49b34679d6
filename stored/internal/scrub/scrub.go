// Package scrub verifies a store's segments and index in the background, so that corruption is
// found before a client needs the data.
//
// A scrub runs when the store opens and again after each interval, at a limited read rate. If the
// row store reports corruption, Run returns that error, and the store begins a recovery. A lasting
// read error of a segment is corruption. Run logs any other I/O error and tries again after the interval.
// The package starts no goroutine.
package scrub

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

const (
	// scrubBytesPerSecond limits how fast the scrub reads.
	scrubBytesPerSecond = 32 << 20
	// scrubStepBytes is how much it reads between two pauses.
	scrubStepBytes = 256 << 10
)

// Scrubber verifies all segments and the whole index.
type Scrubber struct {
	// Interval is the pause between two scrubs; 0 disables them.
	Interval time.Duration
	Log      *slog.Logger
	Bytes    prometheus.Counter

	running  atomic.Bool
	finished atomic.Int64 // Unix time of the last complete scrub
}

// Running reports whether a scrub is in progress.
func (s *Scrubber) Running() bool { return s.running.Load() }

// Finished returns the Unix time of the last complete scrub, or 0 if there was none.
func (s *Scrubber) Finished() int64 { return s.finished.Load() }

// Run scrubs now and again after each interval, until ctx ends or it finds corruption.
func (s *Scrubber) Run(ctx context.Context, rows *rowstore.Store) error {
	if s.Interval == 0 {
		<-ctx.Done()
		return nil
	}
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, s.Interval) {
		err := s.scrub(ctx, rows)
		if failure := rows.Err(); failure != nil {
			return fmt.Errorf("scrub: %w", failure)
		}
		// Other errors, such as a lack of file descriptors, prove no corruption.
		if err != nil && ctx.Err() == nil {
			s.Log.Error("the scrub could not read a file; it starts again after its interval", "interval", s.Interval, "err", err)
		}
	}
	return nil
}

func (s *Scrubber) scrub(ctx context.Context, rows *rowstore.Store) error {
	s.running.Store(true)
	defer s.running.Store(false)
	limit, read := rate.NewLimiter(scrubBytesPerSecond, scrubStepBytes), 0
	err := rows.Scrub(func(bytes int) error {
		s.Bytes.Add(float64(bytes))
		for read += bytes; read >= scrubStepBytes; read -= scrubStepBytes {
			if err := clock.Sleep(ctx, limit.ReserveN(time.Now(), scrubStepBytes).Delay()); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		s.finished.Store(time.Now().Unix())
	}
	return err
}
