package stored

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/datadir"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// refillPause is how long a store waits before it looks for a source again.
const refillPause = time.Second

// adviceOnOtherLog is for a store whose member's log does not belong to the store's data.
const adviceOnOtherLog = "the store is unchanged and may hold the only copy of its data; check --member-consensus and --data-dir"

// errDisk ends a store where a failing source would be left for another.
var errDisk = errors.New("write the store")

// refill returns the rows that the next life can begin with, after the log has
// refused the position of the last one: the state of another store, or nothing,
// if the log is a new one that is there from its beginning.
//
// What the last life had is put aside when it is of no use and removed when its
// replacement is on its way. A store that belongs to another cluster or history keeps it and
// returns the error. When ctx ends there is neither a store nor an error.
func (s *Stored) refill(ctx context.Context, last *life, refused error) (*rowstore.Store, error) {
	at := last.state.View()
	s.log.Warn("the log does not continue this store; it is filled from another one", "index", uint64(at.Log.Index), "epoch", uint64(at.Log.Epoch), "err", refused)
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, refillPause) {
		cluster, err := s.filler.Cluster(ctx)
		if err != nil {
			s.log.Warn("ask for the members", "err", err)
			continue
		}
		if at.ClusterID != 0 && cluster.ClusterId != 0 && cluster.ClusterId != at.ClusterID {
			return nil, fmt.Errorf("store %s belongs to cluster %x, the log to %x (%s): %w", s.config.name(), at.ClusterID, cluster.ClusterId, adviceOnOtherLog, refused)
		}
		// Only a later epoch, which an operator has started, may replace the store's data.
		if log := logid.HistoryOf(cluster); log.Epoch <= at.History.Epoch && log.Differs(at.History) {
			return nil, fmt.Errorf("store %s and its member's log have a different history, %s and %s (%s): %w", s.config.name(), at.History, log, adviceOnOtherLog, refused)
		}
		if errors.Is(refused, errs.ErrLogMismatch) && cluster.First == 1 {
			if err := s.dir.PutAside(); err != nil {
				return nil, err
			}
			return s.dir.Open(datadir.Quietly)
		}
		e, err := s.fillOnce(ctx)
		if err == nil || errors.Is(err, errDisk) {
			return e, err
		}
		s.log.Warn("fill the store", "err", err)
	}
	return nil, nil
}

// fillOnce copies the state of the best source.
func (s *Stored) fillOnce(ctx context.Context) (*rowstore.Store, error) {
	c, err := s.filler.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	start := s.deps.Clock.Now()
	s.log.Info("filling the store", "from", c.From, "index", uint64(c.Position.Log.Index), "bytes", c.Bytes)
	e, err := s.dir.Load(c.Position, c.Bytes, c.Rows, func(int64, int64) error { return ctx.Err() })
	if err != nil && !c.Broken && ctx.Err() == nil {
		return nil, fmt.Errorf("%w: %w", errDisk, err)
	}
	if err != nil {
		return nil, err
	}
	s.log.Info("store filled", "from", c.From, "index", uint64(c.Position.Log.Index), "took", s.deps.Clock.Now()-start)
	return e, nil
}
