package daemon_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

func TestStagesStopInReverseOrder(t *testing.T) {
	var mu sync.Mutex
	var stopped []int
	started := make(chan struct{}, 3)
	stage := func(n int) daemon.Stage {
		return daemon.Stage{func(ctx context.Context) error {
			started <- struct{}{}
			<-ctx.Done()
			mu.Lock()
			defer mu.Unlock()
			stopped = append(stopped, n)
			return ctx.Err()
		}}
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		for range 3 {
			<-started
		}
		cancel()
	}()
	if err := daemon.RunStages(ctx, stage(1), stage(2), stage(3)); err != nil {
		t.Errorf("a clean stop is no error: %v", err)
	}
	if !slices.Equal(stopped, []int{3, 2, 1}) {
		t.Errorf("stopped in order %v", stopped)
	}
}

func TestFirstErrorStopsEveryStage(t *testing.T) {
	broken := errors.New("broken")
	wait := daemon.Stage{func(ctx context.Context) error { <-ctx.Done(); return nil }}
	err := daemon.RunStages(context.Background(), wait, daemon.Stage{func(context.Context) error { return broken }}, wait)
	if !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
}

func TestNestedStagesLearnOfAFailure(t *testing.T) {
	for _, cause := range []error{nil, errors.New("broken")} {
		var failed bool
		inner := func(ctx context.Context) error { <-ctx.Done(); failed = daemon.Failed(ctx); return ctx.Err() }
		err := daemon.RunStages(t.Context(), daemon.Stage{
			func(ctx context.Context) error { return daemon.RunStages(ctx, daemon.Stage{inner}) },
			func(context.Context) error { return cause },
		})
		if !errors.Is(err, cause) || failed != (cause != nil) {
			t.Errorf("after %v, RunStages returned %v and Failed %t", cause, err, failed)
		}
	}
}
