package mvcc

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// LoadView returns the state at the last checkpoint.
func LoadView(e engine.Reader) (View, error) {
	pos := e.Synced()
	v := View{Position: pos, Meta: row.Meta{Revision: FirstRevision, Compact: -1}, Term: pos.Log.Term}
	var err error
	if v.History, err = loadHistory(e, pos); err != nil {
		return v, err
	}
	v.Lineage, err = loadLineage(e, pos)
	if err != nil {
		return v, err
	}
	v.Origin, err = loadOrigin(e, pos)
	if err != nil {
		return v, err
	}
	value, _, err := e.Get(row.MetaKey(), pos.Stamp)
	switch {
	case errors.Is(err, engine.ErrNotFound) && pos.Stamp == 0:
		return v, nil
	case err != nil:
		return v, fmt.Errorf("meta row: %w", err)
	}
	if v.Meta, err = row.DecodeMeta(value); err != nil {
		return v, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	v.Term = max(v.Term, v.Meta.Term)
	return v, nil
}

// loadHistory returns the history of a position.
func loadHistory(e engine.Reader, pos engine.Position) (logid.History, error) {
	unknown := logid.History{Epoch: pos.Log.Epoch}
	value, _, err := e.Get(row.HistoryIDKey(), pos.Stamp)
	if errors.Is(err, engine.ErrNotFound) {
		return unknown, nil
	}
	if err != nil {
		return unknown, fmt.Errorf("history ID row: %w", err)
	}
	h, err := row.DecodeHistoryID(value)
	if err != nil {
		return unknown, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	if h.Epoch != pos.Log.Epoch { // the row is rewritten with the first command of a new epoch
		return unknown, nil
	}
	return h, nil
}

// loadOrigin returns the recorded origin, or else the part of it that the position reveals.
func loadOrigin(e engine.Reader, pos engine.Position) (logid.Origin, error) {
	implied := logid.OriginOfStore(nil, pos.Log)
	value, _, err := e.Get(row.OriginKey(), pos.Stamp)
	if errors.Is(err, engine.ErrNotFound) {
		return implied, nil
	}
	if err != nil {
		return implied, fmt.Errorf("origin row: %w", err)
	}
	recorded, err := row.DecodeOrigin(value)
	if err != nil {
		return implied, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	if recorded.Written != pos.Log.Epoch {
		return implied, nil
	}
	return recorded.Origin, nil
}

// loadLineage returns the zero Lineage if the store has none of its epoch.
func loadLineage(e engine.Reader, pos engine.Position) (none logid.Lineage, err error) {
	value, _, err := e.Get(row.LineageEndKey(), pos.Stamp)
	if errors.Is(err, engine.ErrNotFound) {
		return none, nil
	}
	if err != nil {
		return none, fmt.Errorf("row of the end of the lineage: %w", err)
	}
	epoch, end, err := row.DecodeLineageEnd(value)
	if err != nil {
		return none, fmt.Errorf("%w: %w", engine.ErrCorrupt, err)
	}
	if epoch != pos.Log.Epoch || end > pos.Log.Index {
		return none, nil
	}
	value, _, err = e.Get(row.LeadershipsKey(), pos.Stamp)
	if errors.Is(err, engine.ErrNotFound) {
		return none, nil // the log describes them again
	}
	if err != nil {
		return none, fmt.Errorf("row of the leaderships: %w", err)
	}
	leaderships := &logpb.Lineage{}
	err = proto.Unmarshal(value, leaderships)
	if err != nil {
		return none, fmt.Errorf("%w: row of the leaderships: %w", engine.ErrCorrupt, err)
	}
	return logid.LineageFromProto(leaderships).Continued().UpTo(end), nil
}
