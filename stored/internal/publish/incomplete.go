package publish

import (
	"cmp"
	"context"

	"github.com/quartet-kv/quartet/proto/buspb"
)

// completion adds the previous values to the events of one batch. Ring.completing guards it.
type completion struct {
	load func() error // nil once the batch is complete
}

// Followed reports whether a follower is connected.
func (r *Ring) Followed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.followers) > 0
}

// AddIncomplete is Add for a store that does not publish, and a batch whose events lack previous values until load has
// succeeded. bytes includes these values. No reader gets the batch before it is complete.
func (r *Ring) AddIncomplete(b *buspb.Batch, bytes int, load func() error) {
	r.add(ringEntry{batch: b, bytes: bytes, completion: &completion{load}}, false)
}

// Complete completes the batches that have events at or below a revision. It must precede a purge up to that
// revision, which removes the previous values of these events.
func (r *Ring) Complete(ctx context.Context, revision int64) error {
	var due []*completion
	r.mu.Lock()
	for _, e := range r.mu.entries {
		if e.completion != nil && e.batch.PrevRevision < revision {
			due = append(due, e.completion)
		}
	}
	r.mu.Unlock()
	for _, c := range due {
		err := cmp.Or(r.complete(c), ctx.Err())
		if err != nil {
			return err
		}
	}
	return nil
}

// complete completes one batch, unless another caller has done so.
func (r *Ring) complete(c *completion) error {
	r.completing.Lock()
	defer r.completing.Unlock()
	if c.load == nil {
		return nil
	}
	err := c.load()
	if err == nil {
		c.load = nil
	}
	return err
}
