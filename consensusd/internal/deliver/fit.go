package deliver

import (
	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Fit is the relation of a store to a log. The Hub and the offline tools both act on it.
type Fit int

// The results of LogSummary.Compare.
const (
	// Continues means that the log has every entry after the store's position.
	Continues Fit = iota
	// StoreAhead means that the store has every entry that is known to be committed in the log, and others that the log lacks.
	StoreAhead
	// Gap means that the store lacks entries or restored data that precede the log's first entry.
	Gap
	// TooOld means that the log has the store's position, but its lineage has forgotten the leadership of that entry.
	TooOld
	// Conflict means that the two have different committed entries, as after a rollback.
	Conflict
	// Superseded means that the store has entries of an earlier epoch that a forced recovery has left out.
	Superseded
	// OtherHistory means that the two have never belonged together.
	OtherHistory
)

// LogSummary describes a log for the comparison with a store.
type LogSummary struct {
	ID membership.Identity
	// History is the log's history ID, or 0 until one is committed.
	History uint64
	// Lineage may extend beyond Last.
	Lineage logid.Lineage
	// First and Last are the indexes of the entries that a store can get. Those up to Commit are known to be committed.
	First, Commit, Last uint64
}

// Compare returns the relation of a store to the log. A rollback can repeat the index and the term of an entry, so
// Compare also compares the lineages.
func (l LogSummary) Compare(store *consensuspb.DeliverStart) Fit {
	at := logid.FromProto(store.GetAfter())
	epoch := uint64(at.Epoch)
	index := uint64(at.Index)
	whole := l.Lineage.UpTo(logid.Index(l.Last))
	switch {
	case l.ID.Foreign(store), l.ID.Rejects(store), epoch > l.ID.Epoch:
		return OtherHistory
	case epoch == l.ID.Epoch && logid.History{ID: store.GetHistory()}.Differs(logid.History{ID: l.History}):
		return OtherHistory // a store of an earlier epoch always has another history ID
	case epoch < l.ID.Epoch && index > l.ID.Fork:
		return Superseded
	case diverges(store, whole.UpTo(logid.Index(l.Commit))):
		return Conflict
	case index+1 < l.First:
		return Gap
	case at.IsZero() && epoch < l.ID.Origin && l.ID.Origin > 1: // only a restored store has the data that precedes this log
		return Gap
	case index > l.Last, diverges(store, whole):
		return StoreAhead
	case !at.IsZero() && logid.LineageAt(at).Compare(whole) == logid.Unknown:
		return TooOld
	}
	return Continues
}

// diverges reports whether a store and a log have different entries at one index. The store's lineage may end before
// its position, so both are compared.
func diverges(store *consensuspb.DeliverStart, log logid.Lineage) bool {
	applied := logid.LineageFromProto(store.GetLineage())
	position := logid.LineageAt(logid.FromProto(store.GetAfter()))
	return applied.Compare(log) == logid.Diverged || position.Compare(log) == logid.Diverged
}
