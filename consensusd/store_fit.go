package consensusd

import (
	"errors"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// fit is the relation of a stopped member's log to its store. It decides which of the two an offline tool continues.
type fit int

const (
	// logContinues means that the log has every entry after the store's position.
	logContinues fit = iota
	// storeAhead means that the store has every entry that is known to be committed in the log, and others that the log lacks.
	storeAhead
	// conflict means that the two have different committed entries, as after a rollback.
	conflict
	// gap means that the store is older than the log's first entry, or too old to compare.
	gap
	// otherHistory means that the two have never belonged together.
	otherHistory
)

var errOtherHistory = errors.New("the member's store has a different history than its log; check the store's directory")

// compareStore compares a log with the position of a store. A rollback can repeat the index and the term of an entry,
// so compareStore also compares the lineages.
func compareStore(d *node.DiskStorage, store *consensuspb.DeliverStart) (fit, error) {
	meta, err := d.Meta()
	if err != nil {
		return 0, err
	}
	hs, _, err := d.InitialState()
	if err != nil {
		return 0, err
	}
	lineage, err := node.ReadLineage(d, meta.Lineage)
	if err != nil {
		return 0, err
	}
	first, _ := d.FirstIndex() // neither call can fail
	last, _ := d.LastIndex()
	id, at, applied := d.ID, logid.FromProto(store.GetAfter()), logid.LineageFromProto(store.GetLineage())
	if uint64(at.Epoch) < id.Epoch && uint64(at.Index) > id.Fork {
		at, applied = logid.ID{}, logid.Lineage{} // a recovery has superseded this store, so it must start over
	}
	diverges := func(log logid.Lineage) bool { // the store's lineage may end before its position
		return applied.Compare(log) == logid.Diverged || logid.LineageAt(at).Compare(log) == logid.Diverged
	}
	switch {
	case store.GetClusterId() != 0 && store.ClusterId != id.Cluster, uint64(at.Epoch) > id.Epoch, id.Rejects(store),
		uint64(at.Epoch) == id.Epoch && (logid.History{ID: store.GetHistory()}).Differs(logid.HistoryOf(meta.State.Status())):
		return otherHistory, nil
	case diverges(lineage.UpTo(logid.Index(max(hs.GetCommit(), meta.Applied)))):
		return conflict, nil
	case diverges(lineage), uint64(at.Index) > last:
		return storeAhead, nil
	case uint64(at.Index)+1 < first, at.IsZero() && uint64(at.Epoch) < id.Origin && id.Origin > 1,
		!at.IsZero() && logid.LineageAt(at).Compare(lineage) == logid.Unknown:
		return gap, nil
	}
	return logContinues, nil
}
