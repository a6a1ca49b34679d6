package stored

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/mvcc"
	"github.com/quartet-kv/quartet/stored/internal/transfer"
)

// fence is why a store serves nothing.
type fence struct {
	reason string
	member atomic.Uint64 // 0 until consensusd has named it
}

// fence saves the note, which keeps the store from serving until its data has been replaced, also after
// a restart.
func (r *repair) fence() error {
	if err := r.dir.Fence(*r.note); err != nil {
		return errors.Join(r.cause, err)
	}
	r.fenced.Store(&fence{reason: r.note.Reason})
	r.log.Error("the store is corrupt and serves no requests", "err", r.cause)
	return nil
}

// alarmDisarmed raises the CORRUPT alarm of a fenced store once, and reports whether a peer has seen it
// disarmed since.
func (r *repair) alarmDisarmed(ctx context.Context, member uint64, peers []transfer.Peer) bool {
	r.fenced.Load().member.Store(member)
	sources := transfer.Sources(peers, logid.Index(r.note.Raised))
	listed := slices.IndexFunc(sources, func(p transfer.Peer) bool { return slices.Contains(p.Status.FencedMembers, member) })
	var err error
	switch {
	case r.note.Raised > 0:
		return len(sources) > 0 && listed < 0
	case listed >= 0: // an earlier process raised it, and ended before it saved the index
		r.note.Raised = sources[listed].Status.Applied.GetIndex()
	default:
		r.note.Raised, err = r.announce(ctx, member, mvcc.Fenced, true)
	}
	if err == nil {
		err = r.dir.Fence(*r.note)
	}
	if err != nil && ctx.Err() == nil {
		r.log.Warn("raising the CORRUPT alarm of the fenced store failed; retrying", "err", err)
	}
	return false
}
