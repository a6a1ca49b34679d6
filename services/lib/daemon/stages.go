package daemon

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
)

// Stage is what starts and stops together.
type Stage []func(context.Context) error

// stageRun is the context value of a call of RunStages.
type stageRun struct {
	parent *stageRun
	failed atomic.Bool
}

type runKey struct{}

// Failed reports whether a function has failed in any of the calls of RunStages from which ctx descends.
func Failed(ctx context.Context) bool {
	r, _ := ctx.Value(runKey{}).(*stageRun)
	for r != nil && !r.failed.Load() {
		r = r.parent
	}
	return r != nil
}

// RunStages runs all stages until ctx ends or any function returns, and returns the joined errors. It stops the stages in
// reverse order, and waits for each stage before it cancels the previous one.
func RunStages(ctx context.Context, stages ...Stage) error {
	parent, _ := ctx.Value(runKey{}).(*stageRun)
	this := &stageRun{parent: parent}
	ctx = context.WithValue(ctx, runKey{}, this)
	type running struct {
		cancel context.CancelFunc
		wait   sync.WaitGroup
	}
	var (
		mu    sync.Mutex
		all   []error
		ended = make(chan struct{})
		once  sync.Once
		runs  = make([]*running, len(stages))
	)
	for i, stage := range stages {
		// Not a child of ctx: a stage must outlive those that depend on it.
		sctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		r := &running{cancel: cancel}
		runs[i] = r
		for _, f := range stage {
			r.wait.Go(func() {
				err := f(sctx)
				if err != nil && !(errors.Is(err, context.Canceled) && sctx.Err() != nil) {
					this.failed.Store(true)
					mu.Lock()
					all = append(all, err)
					mu.Unlock()
				}
				once.Do(func() { close(ended) })
			})
		}
	}
	select {
	case <-ctx.Done():
	case <-ended:
	}
	for i := len(runs) - 1; i >= 0; i-- {
		runs[i].cancel()
		runs[i].wait.Wait()
	}
	return errors.Join(all...)
}
