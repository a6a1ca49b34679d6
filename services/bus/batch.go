package bus

import (
	"sort"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// ToPull returns the batch that a transport sends in place of b if b is too large. It has only the position of b,
// and makes the receiver read b from a store.
func ToPull(b *buspb.Batch) *buspb.Batch {
	c := withoutRevisions(b)
	c.Pull, c.Omitted = true, nil
	return c
}

func withoutRevisions(b *buspb.Batch) *buspb.Batch {
	return &buspb.Batch{
		ClusterId:       b.ClusterId,
		History:         b.History,
		At:              b.At,
		PrevIndex:       b.PrevIndex,
		PrevTerm:        b.PrevTerm,
		PrevLeadership:  b.PrevLeadership,
		PrevRevision:    b.PrevRevision,
		Revision:        b.Revision,
		CompactRevision: b.CompactRevision,
		AuthRevision:    b.AuthRevision,
		AlarmVersion:    b.AlarmVersion,
		RaftTerm:        b.RaftTerm,
		Pull:            b.Pull,
		Omitted:         b.Omitted,
	}
}

// MustPull reports whether the transport or a quiet store has left out the events of b, so that a store may still have them.
func MustPull(b *buspb.Batch) bool { return b.Pull && b.Omitted == nil }

// from is b as it looks from a position inside it: without the revisions that
// the position has. The batch itself is shared and stays as it is.
func from(p Position, b *buspb.Batch) *buspb.Batch {
	if b.PrevIndex == uint64(p.At.Index) && b.PrevRevision == p.Revision {
		return b
	}
	c := withoutRevisions(b)
	c.PrevIndex, c.PrevTerm, c.PrevRevision = uint64(p.At.Index), 0, p.Revision
	has := sort.Search(len(b.Revisions), func(i int) bool { return b.Revisions[i].Revision > p.Revision })
	c.Revisions = b.Revisions[has:]
	return c
}

// positionAfter is where a receiver stands that has taken b.
func positionAfter(b *buspb.Batch) Position {
	return Position{
		At:              logid.FromProto(b.At),
		Revision:        b.Revision,
		CompactRevision: b.CompactRevision,
		AuthRevision:    b.AuthRevision,
		AlarmVersion:    b.AlarmVersion,
		Term:            logid.Term(b.RaftTerm),
	}
}

// contradicts reports whether the log from which b comes lacks the entry at. b must be of the same epoch. A batch that
// begins after the entry shows little.
func contradicts(b *buspb.Batch, at logid.ID) bool {
	end := logid.FromProto(b.At)
	if end.Continues(at) {
		return false
	}
	log := logid.LineageAt(end)
	if b.PrevTerm != 0 && b.PrevIndex < b.At.Index {
		prev := logid.ID{Index: logid.Index(b.PrevIndex), Term: logid.Term(b.PrevTerm), Leadership: b.PrevLeadership}
		log = logid.LineageAt(prev).Append(prev.Index+1, end.Term, end.Leadership).Append(end.Index, end.Term, 0)
	}
	return logid.LineageAt(at).Compare(log) == logid.Diverged
}
