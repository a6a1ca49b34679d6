package watch

import (
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// accept takes a batch of the change feed. It ignores the revisions that the hub already has, so a repeated or late
// batch changes nothing. Missing revisions are a gap.
func (h *Hub) accept(b *buspb.Batch) {
	if epoch := logid.Epoch(b.GetAt().GetEpoch()); !h.begun || epoch != h.epoch {
		h.begin(epoch, b.PrevRevision, b.CompactRevision)
	}
	revisions := b.Revisions
	for len(revisions) > 0 && revisions[0].Revision <= h.current {
		revisions = revisions[1:]
	}
	switch {
	case b.Revision <= h.current:
	case b.PrevRevision > h.current:
		h.skip(b.Revision, nil)
	case b.Pull:
		h.skip(b.Revision, b.Omitted)
	default:
		h.take(revisions)
	}
	h.startEarly()
	if b.CompactRevision > h.compact {
		h.compactTo(b.CompactRevision)
	}
	h.answerWaiting()
	h.readyOnce.Do(func() { close(h.ready) })
}

// take adds the next revisions to the ring, and gives them to the watchers.
func (h *Hub) take(revisions []*buspb.Revision) {
	bytes := 0
	for i, r := range revisions {
		e := newEntry(r)
		h.ring.append(e, len(h.streams) > 0)
		h.current = r.Revision
		h.dispatchEntry(e)
		if bytes += e.bytes; bytes >= wakeBytesMax || (i+1)%wakeEntriesMax == 0 {
			h.wake()
			bytes = 0
		}
	}
}

// begin starts at a revision, in an epoch. Streams of an earlier epoch watched a
// history that was rewritten by hand, so there is nothing to go on from.
func (h *Hub) begin(epoch logid.Epoch, revision, compact int64) {
	for s := range h.streams {
		s.out.end(rpctypes.ErrGRPCWatchCanceled)
		for _, w := range s.watchers {
			h.forget(w)
		}
	}
	h.ring.clear()
	h.begun, h.epoch, h.current, h.compact = true, epoch, revision, compact
}

// skip advances current past revisions whose events the hub does not get. changed describes their keys, and is nil if
// they are unknown. The synced watchers of these keys must read the history, and all others stay synced.
func (h *Hub) skip(revision int64, changed *buspb.KeySummary) {
	h.metrics.gaps.Inc()
	for s := range h.streams {
		for _, w := range s.watchers {
			if w.state != synced {
				continue
			}
			keys := w.want.span
			if next := max(w.next, h.current+1); next <= revision && bus.MayHold(changed, []byte(keys.Lo), []byte(keys.Hi)) {
				h.enter(w, unsynced)
				w.next, w.retained = next, true
			}
		}
	}
	h.ring.clear()
	h.current = revision
}

// compactTo cancels the waiting watchers that a compaction has overtaken. A watcher that has a reader is canceled only
// if the store refuses the read.
func (h *Hub) compactTo(compact int64) {
	h.compact = compact
	for s := range h.streams {
		for _, w := range s.watchers {
			if (w.state == unsynced || w.state == victim) && h.overtaken(w) && !w.retained {
				h.cancelCompacted(w)
			}
		}
	}
}

// overtaken reports whether the next revision of a watcher is compacted and is not in the ring.
func (h *Hub) overtaken(w *watcher) bool { return w.next < min(h.compact, h.ring.first(h.current)) }
