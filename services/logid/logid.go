// Package logid identifies positions in the Raft log.
//
// An ID consists of an epoch, an index and a term. Messages between the daemons carry an ID, so that the
// receiver can detect gaps and diverged logs. Two IDs denote the same position only if all three parts are
// equal and both IDs belong to the same History.
package logid

import (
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
}

// FromProto reads an ID off the wire; nil is the zero ID.
func FromProto(p *logpb.LogID) ID {
	return ID{Epoch(p.GetEpoch()), Index(p.GetIndex()), Term(p.GetTerm())}
}

// Proto is the ID as it travels.
func (id ID) Proto() *logpb.LogID {
	return &logpb.LogID{Epoch: uint64(id.Epoch), Index: uint64(id.Index), Term: uint64(id.Term)}
}

// IsZero tells whether id is before the first entry of its epoch.
func (id ID) IsZero() bool { return id.Index == 0 }

// Before tells whether who stands at id has yet to reach o: that is further on, or of a
// history that has replaced id's.
func (id ID) Before(o ID) bool {
	return id.Epoch < o.Epoch || id.Epoch == o.Epoch && id.Index < o.Index
}

// String is epoch/index@term, as logs show it.
func (id ID) String() string { return fmt.Sprintf("%d/%d@%d", id.Epoch, id.Index, id.Term) }
