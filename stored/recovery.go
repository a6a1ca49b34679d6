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
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// transferRetryPause is the pause after a failed attempt at a state transfer.
const transferRetryPause = time.Second

// sourceWarnAfter is how long an empty store waits for a source without a warning. The members of an
// imported cluster start in any order.
const sourceWarnAfter = 30 * time.Second

// adviceOnOtherLog is for a store whose member's log does not belong to the store's data.
const adviceOnOtherLog = "the store is unchanged and may hold the only copy of its data; check --member-consensus and --data-dir"

// errDisk marks a failure of the local disk. It stops the store, whereas a failed source is retried.
var errDisk = errors.New("writing the store failed")

// replaceState returns the row store for the next instance, after the log has refused the position of
// the last one. The result is a copy of another store, or an empty store if the log is new and
// complete from its first entry.
//
// The previous data is removed when a transfer begins. A store that belongs to another cluster or
// history keeps its data and returns an error. replaceState returns nil, nil when ctx ends.
func (s *Stored) replaceState(ctx context.Context, last *instance, refused error) (*rowstore.Store, error) {
	at := last.state.View()
	empty, start := at.Stamp == 0, s.deps.Clock.Now()
	if empty {
		s.log.Info("the store is empty and the Raft log lacks earlier data; copying the state from another member")
	} else {
		s.log.Warn("the store cannot catch up from the Raft log and needs its state replaced", "index", uint64(at.Log.Index), "epoch", uint64(at.Log.Epoch), "err", refused)
	}
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, transferRetryPause) {
		cluster, err := s.receiver.Cluster(ctx)
		if err != nil {
			if ctx.Err() == nil {
				s.log.Warn("reading the member list for a state transfer failed; retrying", "err", err)
			}
			continue
		}
		if at.ClusterID != 0 && cluster.ClusterId != 0 && cluster.ClusterId != at.ClusterID {
			return nil, fmt.Errorf("store %s belongs to cluster %x, but the Raft log belongs to cluster %x (%s): %w", s.config.name(), at.ClusterID, cluster.ClusterId, adviceOnOtherLog, refused)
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
		e, err := s.transferOnce(ctx)
		switch {
		case err == nil || errors.Is(err, errDisk):
			return e, err
		case ctx.Err() != nil:
			s.log.Info("state transfer canceled by shutdown")
		case empty && errors.Is(err, transfer.ErrNoSource) && s.deps.Clock.Now()-start < sourceWarnAfter:
			s.log.Info("waiting for a source of the state transfer", "err", err)
		default:
			s.log.Warn("state transfer failed; retrying", "err", err)
		}
	}
	return nil, nil
}

// transferOnce copies the state of the best source.
func (s *Stored) transferOnce(ctx context.Context) (*rowstore.Store, error) {
	c, err := s.receiver.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	start := s.deps.Clock.Now()
	s.log.Info("state transfer started", "from", c.From, "index", uint64(c.Position.Log.Index), "bytes", c.Bytes)
	e, err := s.dir.Load(c.Position, c.Bytes, c.Rows, func(int64, int64) error { return ctx.Err() })
	if err != nil && !c.Broken && ctx.Err() == nil {
		return nil, fmt.Errorf("%w: %w", errDisk, err)
	}
	if err != nil {
		return nil, err
	}
	s.log.Info("state transfer finished", "from", c.From, "index", uint64(c.Position.Log.Index), "took", s.deps.Clock.Now()-start)
	return e, nil
}
