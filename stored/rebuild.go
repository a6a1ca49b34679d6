package stored

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// progressLogInterval is the time between two log lines of a conversion or a rebuild.
const progressLogInterval = 5 * time.Second

// open converts the store if it has data format 1, drops its index if rebuild is true, and replays its
// segments. If ctx ends, the next start continues the work.
func (r *repair) open(ctx context.Context, rebuild bool) (*rowstore.Store, error) {
	defer r.activity.Store(nil)
	r.waiting.Store(nil)
	start, proceed := time.Now(), r.reportProgress(ctx)
	if r.dir.IsFormat1() {
		r.log.Info("converting the store to data format 2; it serves no requests until that is done")
		if err := r.dir.Upgrade(proceed); err != nil {
			return nil, err
		}
		r.log.Info("the store has data format 2", "took", time.Since(start))
	}
	if rebuild {
		if errors.Is(r.cause, rowstore.ErrSpilled) {
			r.log.Warn("the store stopped during a large delete; it rebuilds its index and serves no requests until that is done")
		} else {
			r.log.Error("the index is corrupt; the store rebuilds it from its segments and serves no requests until that is done", "err", r.cause)
			r.rebuilds.Add(1)
		}
		if err := errors.Join(proceed(datadir.StepRebuild, 0, 0), r.dir.DropIndex()); err != nil {
			return nil, err
		}
	}
	rows, err := r.dir.Open(proceed)
	if err == nil {
		r.log.Info("the index is complete", "took", time.Since(start))
	}
	return rows, err
}

// reportProgress returns a datadir.ProceedFunc that updates the status, logs, and stops when ctx ends.
func (s *Stored) reportProgress(ctx context.Context) datadir.ProceedFunc {
	var logged time.Time
	var loggedStep string
	return func(step string, done, total int64) error {
		percent := 100 * done / max(total, 1)
		activity := fmt.Sprintf("%s (%d%%)", step, percent)
		s.activity.Store(&activity)
		if step != loggedStep || time.Since(logged) >= progressLogInterval {
			s.log.Info(step, "percent", percent)
			logged, loggedStep = time.Now(), step
		}
		return ctx.Err()
	}
}
