package pipeline

import (
	"context"
	"fmt"

	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/rowstore"
)

// WaitSynced returns when a checkpoint covers an index, and starts that checkpoint if necessary. It
// returns errs.ErrNotReady when ctx ends.
func (p *Pipeline) WaitSynced(ctx context.Context, index logid.Index) error {
	for v := p.State.View(); v.Log.Index < index; v = p.State.View() {
		select {
		case <-v.Changed():
		case <-ctx.Done():
			return errs.ErrNotReady
		}
	}
	for s := p.synced.Load(); s.Log.Index < index; s = p.synced.Load() {
		token(p.wakeSync)
		select {
		case <-s.next:
		case <-ctx.Done():
			return errs.ErrNotReady
		}
	}
	return nil
}

// checkpoint starts a checkpoint of everything that was applied. The channel receives its result.
// The apply loop calls it while no other checkpoint runs.
func (p *Pipeline) checkpoint() <-chan error {
	done := make(chan error, 1)
	pos, err := p.Machine.Seal()
	if err != nil || pos == p.synced.Load().Position {
		done <- err
		return done
	}
	c, err := p.State.Rows.Begin(pos)
	if err != nil {
		done <- fmt.Errorf("begin a checkpoint: %w", err)
		return done
	}
	go func() { done <- p.complete(c, pos) }()
	return done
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
	token(p.progress)
	return nil
}
