package pipeline

import (
	"context"
	"fmt"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// WaitSynced returns when a checkpoint covers an index, and starts that checkpoint if necessary. It
// returns errs.ErrNotReady when ctx ends.
func (p *Pipeline) WaitSynced(ctx context.Context, index logid.Index) error {
	if err := p.waitApplied(ctx, index); err != nil {
		return err
	}
	for s := p.synced.Load(); s.Log.Index < index; s = p.synced.Load() {
		clock.Wake(p.wakeSync)
		select {
		case <-s.next:
		case <-ctx.Done():
			return errs.ErrNotReady
		}
	}
	return nil
}

// waitApplied returns when the store has applied an index, or errs.ErrNotReady when ctx ends.
func (p *Pipeline) waitApplied(ctx context.Context, index logid.Index) error {
	for v := p.State.View(); v.Log.Index < index; v = p.State.View() {
		select {
		case <-v.Changed():
		case <-ctx.Done():
			return errs.ErrNotReady
		}
	}
	return nil
}

// runCheckpoints makes one checkpoint at a time, every SyncEvery and on request, until ctx ends.
func (p *Pipeline) runCheckpoints(ctx context.Context) error {
	tick := p.Clock.Ticker(p.SyncEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C():
		case <-p.wakeSync:
		case <-ctx.Done():
			return nil
		}
		if err := p.checkpoint(); err != nil {
			return err
		}
	}
}

// checkpoint makes everything durable that was applied. Entries can be applied while it waits for the disk.
func (p *Pipeline) checkpoint() error {
	var pos engine.Position
	var c *rowstore.Checkpoint
	err := p.withMachine(func() (err error) {
		select {
		case <-p.wakeSync: // this checkpoint serves all requests so far
		default:
		}
		close(p.mu.begun)
		p.mu.begun = make(chan struct{})
		if pos, err = p.Machine.Seal(); err != nil || pos == p.synced.Load().Position {
			return err
		}
		if c, err = p.State.Rows.Begin(pos); err != nil {
			return fmt.Errorf("begin a checkpoint: %w", err)
		}
		return nil
	})
	if err != nil || c == nil {
		return err
	}
	err = p.complete(c, pos)
	return p.withMachine(func() error { return err })
}

func (p *Pipeline) complete(c *rowstore.Checkpoint, pos engine.Position) error {
	start := p.Clock.Now()
	if err := c.Sync(); err != nil {
		return fmt.Errorf("sync the segments: %w", err)
	}
	synced := p.Clock.Now()
	if err := c.Finish(); err != nil {
		return fmt.Errorf("write the index: %w", err)
	}
	p.Metrics.SyncSeconds.Observe((synced - start).Seconds())
	p.Metrics.CommitSeconds.Observe((p.Clock.Now() - synced).Seconds())
	p.Synced(pos)
	p.Metrics.Synced.Set(float64(pos.Log.Index))
	close(p.synced.Swap(&syncPoint{pos, make(chan struct{})}).next)
	clock.Wake(p.progress)
	return nil
}
