package publish

import (
	"context"
	"slices"
	"sort"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Complete reads from the history the events of the ring's incomplete batches after an index, up to a revision. If a read
// fails, the ring drops those batches and all older ones, so that followers ask another store. Complete fails only if ctx ends.
func (p *Publisher) Complete(ctx context.Context, after logid.Index, through int64) error {
	p.completing.Lock()
	defer p.completing.Unlock()
	for {
		batches := p.Ring.incompleteRun(after, through)
		if len(batches) == 0 {
			return nil
		}
		last := batches[len(batches)-1]
		revisions, err := p.Events(ctx, batches[0].PrevRevision, last.Revision)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			p.Log.Warn("reading recent events from the history failed; gateways get them from another store", "revision", last.Revision, "err", err)
			p.Ring.dropThrough(last.At.Index)
			continue
		}
		for _, b := range batches {
			n := b.Revision - b.PrevRevision
			complete := bus.ToPull(b)
			complete.Pull = false
			complete.Revisions = slices.Clone(revisions[:n]) // the other batches may leave the ring earlier
			revisions = revisions[n:]
			p.Ring.replace(complete)
		}
		p.Log.Debug("read the events of incomplete batches from the history", "revision", last.Revision)
		after = logid.Index(last.At.Index)
	}
}

// incompleteRun returns the first incomplete batches after an index that begin before a revision. Their revisions are
// consecutive.
func (r *Ring) incompleteRun(after logid.Index, through int64) (run []*buspb.Batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.mu.entries[r.searchLocked(uint64(after)+1):] {
		b := e.batch
		if b.PrevRevision >= through || len(run) == batchesPerLook || (len(run) > 0 && b.PrevRevision != run[len(run)-1].Revision) {
			break
		}
		if bus.MustPull(b) {
			run = append(run, b)
		}
	}
	return run
}

// replace exchanges the batch that ends where b ends, unless it has left the ring.
func (r *Ring) replace(b *buspb.Batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := &r.mu.entries[r.searchLocked(b.At.Index)]; e.batch.At.Index == b.At.Index {
		e.batch = b
	}
}

// dropThrough removes the batches that end at or before an index.
func (r *Ring) dropThrough(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	cut := r.searchLocked(index + 1)
	for _, e := range r.mu.entries[:cut] {
		r.mu.bytes -= e.bytes
	}
	r.mu.entries = slices.Delete(r.mu.entries, 0, cut)
}

// searchLocked returns the position of the first entry that ends at or after an index.
func (r *Ring) searchLocked(index uint64) int {
	return sort.Search(len(r.mu.entries), func(i int) bool { return r.mu.entries[i].batch.At.Index >= index })
}
