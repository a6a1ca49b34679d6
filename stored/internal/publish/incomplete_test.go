package publish

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
)

// batchAt returns a batch whose index and only revision are n.
func batchAt(n int64) *buspb.Batch {
	return &buspb.Batch{PrevIndex: uint64(n - 1), At: &logpb.LogID{Index: uint64(n)}, PrevRevision: n - 1, Revision: n}
}

func TestBatchIsCompletedOnceAndOnlyWhenNeeded(t *testing.T) {
	ring := NewRing(1<<20, 1<<20, &buspb.Batch{At: &logpb.LogID{}})
	var loaded []int64
	for n := int64(1); n <= 5; n++ {
		ring.AddIncomplete(batchAt(n), 0, func() error {
			loaded = append(loaded, n)
			return nil
		})
	}
	err := ring.Complete(t.Context(), 2)
	if err != nil || !slices.Equal(loaded, []int64{1, 2}) {
		t.Fatalf("a purge has completed %v: %v", loaded, err)
	}
	ring.after(3)
	got := ring.after(0).batches
	if len(got) != 5 || !slices.Equal(loaded, []int64{1, 2, 4, 5, 3}) {
		t.Errorf("a reader got %d batches after the completion of %v", len(got), loaded)
	}
}

func TestIncompleteBatchReachesNoReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ring := NewRing(1<<20, 1<<20, &buspb.Batch{At: &logpb.LogID{}})
		results := make(chan error)
		ring.AddIncomplete(batchAt(1), 0, func() error { return <-results })
		views := make(chan view, 2)
		for range 2 {
			go func() { views <- ring.after(0) }()
		}
		synctest.Wait()
		ring.Add(batchAt(2), 0, false) // it does not wait for the readers
		if len(views) > 0 {
			t.Fatal("a reader has not waited for the completion")
		}
		failed := errors.New("unreadable")
		for range 2 {
			results <- failed
			v := <-views
			if !v.behind || len(v.batches) > 0 {
				t.Errorf("a reader got %+v", v)
			}
		}
		go func() { results <- failed }()
		err := ring.Complete(t.Context(), 1)
		if !errors.Is(err, failed) {
			t.Errorf("a purge may continue after %v", err)
		}
	})
}
