package publish

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const mixedBatchBytes = 1000

// mixedRing is a publisher whose batches come from a store that is sometimes quiet. Its history has every revision after purged.
type mixedRing struct {
	Publisher
	index            uint64
	revision, purged int64
	read             []int64 // the revisions that were read from the history
}

func newMixedRing(batchesMax int) *mixedRing {
	r := &mixedRing{index: 1}
	bytes := batchesMax * (mixedBatchBytes + batchOverheadBytes)
	r.Ring = NewRing(bytes, bytes, &buspb.Batch{At: &logpb.LogID{Epoch: 1, Index: 1}})
	r.Clock = new(clock.Manual)
	r.Log = slog.New(slog.DiscardHandler)
	r.Events = func(_ context.Context, after, through int64) ([]*buspb.Revision, error) {
		if after < r.purged {
			return nil, errors.New("purged")
		}
		revisions := revisionsBetween(after, through)
		for _, revision := range revisions {
			r.read = append(r.read, revision.Revision)
		}
		return revisions, nil
	}
	return r
}

func revisionsBetween(after, through int64) (revisions []*buspb.Revision) {
	for revision := after + 1; revision <= through; revision++ {
		revisions = append(revisions, &buspb.Revision{Revision: revision})
	}
	return revisions
}

// add adds a batch for each letter: q has two revisions without events, e has two with events, and n has none.
func (r *mixedRing) add(kinds string) {
	for _, kind := range kinds {
		b := &buspb.Batch{PrevIndex: r.index, At: &logpb.LogID{Epoch: 1, Index: r.index + 1}, PrevRevision: r.revision, Pull: kind == 'q'}
		r.index++
		if kind != 'n' {
			r.revision += 2
		}
		b.Revision = r.revision
		if kind == 'e' {
			b.Revisions = revisionsBetween(b.PrevRevision, b.Revision)
		}
		r.Ring.Add(b, mixedBatchBytes, false)
	}
}

// follow returns the revisions that a follower receives after an index.
func (r *mixedRing) follow(t *testing.T, after uint64) ([]int64, error) {
	t.Helper()
	f := &follower{t: t, last: r.index}
	err := r.Follow(&storepb.FollowRequest{After: &logpb.LogID{Epoch: 1, Index: after}}, f)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return f.revisions, err
}

// follower is a Follow stream that ends with io.EOF at the index last.
type follower struct {
	grpc.ServerStream
	t         *testing.T
	last      uint64
	revisions []int64
}

func (f *follower) Context() context.Context { return f.t.Context() }

func (f *follower) Send(b *buspb.Batch) error {
	if b.Pull || int64(len(b.Revisions)) != b.Revision-b.PrevRevision {
		f.t.Errorf("the follower has received %v", b)
	}
	for _, r := range b.Revisions {
		f.revisions = append(f.revisions, r.Revision)
	}
	if b.At.Index == f.last {
		return io.EOF
	}
	return nil
}

func TestFollowerGetsTheEventsOfAQuietStore(t *testing.T) {
	r := newMixedRing(100)
	r.add("qqnqeq")
	for range 2 {
		got, err := r.follow(t, 2)
		if want := []int64{3, 4, 5, 6, 7, 8, 9, 10}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	}
	if want := []int64{3, 4, 5, 6, 9, 10}; !slices.Equal(r.read, want) {
		t.Errorf("read %v from the history, want %v", r.read, want)
	}
}

func TestRingKeepsTheEventsThatAPurgeRemoves(t *testing.T) {
	r := newMixedRing(3)
	r.add("qqqq")
	if err := r.Complete(t.Context(), 0, 5); err != nil {
		t.Fatal(err)
	}
	if want := []int64{3, 4, 5, 6}; !slices.Equal(r.read, want) {
		t.Errorf("read %v before the purge, want %v", r.read, want)
	}
	r.purged = 5
	got, err := r.follow(t, 2)
	if want := []int64{3, 4, 5, 6, 7, 8}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestRingDropsOnlyTheBatchesWhoseHistoryFails(t *testing.T) {
	r := newMixedRing(3)
	r.add("qeq")
	r.purged = 1
	if got, err := r.follow(t, 1); !errors.Is(err, errs.ErrFollowBehind) {
		t.Errorf("got %v, %v for events that cannot be read", got, err)
	}
	r.purged = r.revision
	r.add("q") // fits in the place of the dropped batch
	got, err := r.follow(t, 2)
	if want := []int64{3, 4, 5, 6, 7, 8}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func TestBatchMayLeaveTheRingWhileItIsCompleted(t *testing.T) {
	r := newMixedRing(2)
	r.add("qq")
	events := r.Events
	r.Events = func(ctx context.Context, after, through int64) ([]*buspb.Revision, error) {
		r.add("e")
		return events(ctx, after, through)
	}
	if err := r.Complete(t.Context(), 0, 4); err != nil {
		t.Fatal(err)
	}
	if got, err := r.follow(t, 1); !errors.Is(err, errs.ErrFollowBehind) {
		t.Errorf("got %v, %v for a batch that has left the ring", got, err)
	}
	got, err := r.follow(t, 2)
	if want := []int64{3, 4, 5, 6}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}
