package consensusd

import (
	"errors"

	"github.com/quartet-kv/quartet/consensusd/internal/deliver"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

var errOtherHistory = errors.New("the member's store has a different history than its log; check the store's directory")

// summarize describes the log of a stopped member, including its uncommitted entries.
func summarize(d *node.DiskStorage) (deliver.LogSummary, error) {
	log := deliver.LogSummary{ID: d.ID}
	meta, err := d.Meta()
	if err != nil {
		return log, err
	}
	hs, _, err := d.InitialState()
	if err != nil {
		return log, err
	}
	log.History = logid.HistoryOf(meta.State.Status()).ID
	log.Commit = max(hs.GetCommit(), meta.Applied)
	log.First, _ = d.FirstIndex() // neither call can fail
	log.Last, _ = d.LastIndex()
	log.Lineage, err = node.ReadLineage(d, meta.Lineage)
	return log, err
}

// compareStore returns the relation on which a recovery or a repair acts. A superseded store counts as empty, because it
// starts over at the member's next start. A store that is too old to compare counts as a gap.
func compareStore(d *node.DiskStorage, store *consensuspb.DeliverStart) (deliver.Fit, error) {
	log, err := summarize(d)
	if err != nil {
		return 0, err
	}
	fit := log.Compare(store)
	switch fit {
	case deliver.Superseded:
		return log.Compare(&consensuspb.DeliverStart{}), nil
	case deliver.TooOld:
		return deliver.Gap, nil
	}
	return fit, nil
}
