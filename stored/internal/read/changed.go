package read

import (
	"context"
	"errors"
	"time"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// changedKeysTimeMax limits ChangedKeys, because the gateway that waits for it delivers no events.
const changedKeysTimeMax = time.Second

var errOtherLog = errors.New("the store's log is not known to contain the caller's position")

// ChangedKeys summarizes the keys that have changed after a position, up to a revision that the store has applied.
// It fails if the store cannot prove that it has applied the position, if the history is purged, or after changedKeysTimeMax.
// It delays the purge of these revisions, because the caller's feed then passes them before its watchers read them.
func (s *Server) ChangedKeys(ctx context.Context, since bus.Position, through int64) (*buspb.KeySummary, error) {
	view := s.state.View()
	if view.Log.Epoch != since.At.Epoch || view.Lineage.Compare(logid.LineageAt(since.At)) != logid.Later || since.Revision > through {
		return nil, errOtherLog
	}
	keys, from := bus.NewSummarizer(), since.Revision+1
	if from > through {
		return keys.Summary(), nil
	}
	defer s.state.Retention.Hold(from)()
	ctx, cancel := context.WithTimeout(ctx, changedKeysTimeMax)
	defer cancel()
	err := s.state.Intact(from)
	if err == nil {
		err = s.admit(ctx)
	}
	if err != nil {
		return nil, err
	}
	defer s.leave()
	rows := s.state.Rows.History(from, through, nil)
	defer rows.Close()
	for ctx.Err() == nil {
		found, paused := rows.NextWithin(historyRecordsMax)
		if paused {
			continue
		}
		if !found {
			return keys.Summary(), errors.Join(rows.Err(), s.state.Intact(from))
		}
		record, err := row.DecodeHistory(rows.Row().Value)
		if err != nil {
			return nil, err
		}
		for _, change := range record.Changes {
			keys.Add(change.Key)
		}
	}
	return nil, ctx.Err()
}
