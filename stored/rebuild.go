package stored

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

const (
	// rebuildAttemptsMax is how often in a row a new index may turn out corrupt.
	rebuildAttemptsMax = 3
	// progressLogInterval is the time between two log lines of a conversion or a rebuild.
	progressLogInterval = 5 * time.Second
)

// recover converts the store or rebuilds its index, as the cause requires, and opens it. When ctx
// ends it returns neither rows nor an error, and the next start continues.
func (s *Stored) recover(ctx context.Context, cause error) (rows *rowstore.Store, err error) {
	defer s.activity.Store(nil)
	start, proceed := time.Now(), s.reportProgress(ctx)
	if s.dir.IsFormat1() {
		s.log.Info("converting the store to data format 2; it serves no requests until that is done")
		if err = s.dir.Upgrade(proceed); err == nil {
			s.log.Info("the store has data format 2", "took", time.Since(start))
		}
	}
	for attempt := 1; err == nil; attempt++ {
		if errors.Is(cause, rowstore.ErrIndex) {
			s.log.Error("the index is corrupt; the store rebuilds it from its segments and serves no requests until that is done", "err", cause)
			s.rebuilds.Add(1)
			if err = errors.Join(proceed(datadir.StepRebuild, 0, 0), s.dir.DropIndex()); err != nil {
				break
			}
		}
		if rows, err = s.dir.Open(proceed); errors.Is(err, rowstore.ErrIndex) && attempt < rebuildAttemptsMax {
			cause, err = err, nil
		} else if err == nil {
			s.log.Info("the index is complete", "took", time.Since(start))
			return rows, nil
		}
	}
	if ctx.Err() != nil {
		return nil, nil
	}
	return nil, err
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
