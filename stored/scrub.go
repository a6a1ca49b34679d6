package stored

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

const (
	// scrubBytesPerSecond limits how fast the scrub reads.
	scrubBytesPerSecond = 32 << 20
	// scrubStepBytes is how much it reads between two pauses.
	scrubStepBytes = 256 << 10
)

// scrubber verifies all segments and the whole index, so that corruption is found before a client
// needs the data.
type scrubber struct {
	interval time.Duration
	log      *slog.Logger
	bytes    prometheus.Counter

	running  atomic.Bool
	finished atomic.Int64 // Unix time of the last complete scrub
}

// run scrubs now and again after each interval, until ctx ends or it finds corruption.
func (s *scrubber) run(ctx context.Context, rows *rowstore.Store) error {
	if s.interval == 0 {
		<-ctx.Done()
		return nil
	}
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, s.interval) {
		err := s.scrub(ctx, rows)
		if failure := rows.Err(); failure != nil {
			return fmt.Errorf("scrub: %w", failure)
		}
		// An I/O error may be temporary. It proves no corruption, and a restart would only meet it again.
		if err != nil && ctx.Err() == nil {
			s.log.Error("the scrub could not read a file; it starts again after its interval", "interval", s.interval, "err", err)
		}
	}
	return nil
}

func (s *scrubber) scrub(ctx context.Context, rows *rowstore.Store) error {
	s.running.Store(true)
	defer s.running.Store(false)
	limit, read := rate.NewLimiter(scrubBytesPerSecond, scrubStepBytes), 0
	err := rows.Scrub(func(bytes int) error {
		s.bytes.Add(float64(bytes))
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
