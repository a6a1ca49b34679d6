// Package logid identifies positions in the Raft log.
//
// An ID consists of an epoch, an index and a term. Messages between the daemons carry an ID, so that the
// receiver can detect gaps. IDs are comparable only within one History. After a rollback of disks, two entries can
// have the same index and term. The ID of the leadership tells them apart, and a Lineage compares whole logs.
package logid

import (
	"cmp"
	"fmt"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// Epoch counts the times that history was rewritten by hand (restore,
// force-new-cluster). Positions of different epochs do not compare.
type Epoch uint64

// Index is a position in the log of one epoch, starting at 1.
type Index uint64

// Term is a raft term.
type Term uint64

// ID is a position together with the term of its entry. The zero ID is before
// the first entry: what an empty store has applied.
type ID struct {
	Epoch Epoch
	Index Index
	Term  Term
	// Leadership is the ID of the entry's leadership (see Lineage), or 0 if it is unknown. A store does not save it.
	Leadership uint64
}

// FromProto reads an ID off the wire; nil is the zero ID.
func FromProto(p *logpb.LogID) ID {
	return ID{Epoch(p.GetEpoch()), Index(p.GetIndex()), Term(p.GetTerm()), p.GetLeadership()}
}

// Proto is the ID as it travels.
func (id ID) Proto() *logpb.LogID {
	return &logpb.LogID{Epoch: uint64(id.Epoch), Index: uint64(id.Index), Term: uint64(id.Term), Leadership: id.Leadership}
}

// IsZero tells whether id is before the first entry of its epoch.
func (id ID) IsZero() bool { return id.Index == 0 }

// Before reports whether a daemon at id has yet to reach o.
//
// The term is compared before the index. Within one log that makes no difference, because terms never decrease.
// After a rollback of disks, it keeps a position in the abandoned entries behind the entries of the next leader.
func (id ID) Before(o ID) bool {
	return cmp.Or(cmp.Compare(id.Epoch, o.Epoch), cmp.Compare(id.Term, o.Term), cmp.Compare(id.Index, o.Index)) < 0
}

// Covers reports whether a daemon at id has applied the entry o, provided that both are in one log. The term of o is 0
// if it is unknown.
func (id ID) Covers(o ID) bool {
	return id.Epoch == o.Epoch && id.Term >= o.Term && id.Index >= o.Index
}

// Continues reports whether id is the entry o, or a later entry of the same leadership. Unlike Covers, it proves that a
// daemon at id has applied o. Only a Lineage can prove that for an entry of another leadership.
func (id ID) Continues(o ID) bool {
	sameLeader := id.Leadership == o.Leadership || id.Leadership == 0 || o.Leadership == 0
	return id.Covers(o) && (o.Term == 0 || (id.Term == o.Term && sameLeader))
}

// String is epoch/index@term, as logs show it.
func (id ID) String() string { return fmt.Sprintf("%d/%d@%d", id.Epoch, id.Index, id.Term) }
