package consensus_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// The zero position without an error would let any store serve the read.
func TestWaitWithoutAReadIndexFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := consensus.NewReadIndexer(nil, nil)
		ended := make(chan error, 1)
		wait := func(ctx context.Context) error {
			_, _, err := r.Wait(ctx)
			return err
		}
		want := func(when string, got, want error) {
			if !errors.Is(got, want) {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		want("canceled read", wait(canceled), context.Canceled)
		go func() { ended <- wait(t.Context()) }()
		synctest.Wait()
		want("Run", r.Run(canceled), context.Canceled)
		want("waiting read", <-ended, errs.ErrStopped)
		want("later read", wait(t.Context()), errs.ErrStopped)
	})
}
