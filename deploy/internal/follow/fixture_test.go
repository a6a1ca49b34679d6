package follow

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// waitMax bounds every wait of a test.
const waitMax = time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open returns a Source with short intervals.
func open(t *testing.T, c clientv3.Config) *Source {
	t.Helper()
	c.Logger = zap.NewNop()
	s, err := New(c, slog.New(slog.NewTextHandler(t.Output(), nil)))
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	s.limits.poll, s.limits.sweep, s.limits.retry = 10*time.Millisecond, 20*time.Millisecond, 10*time.Millisecond
	return s
}

// follower runs Stream, and checks the guarantees that hold for every batch. The handler blocks
// unless the test waits for a condition.
type follower struct {
	t       *testing.T
	batches chan Batch
	ended   chan error
	stop    func()

	position  Position
	last      Batch
	count     int
	revisions []Revision
	granted   map[int64]int64
	// revoked has the position of the batch that reported each lease's end.
	revoked map[int64]int64
}

func startFollower(t *testing.T, s *Source, from Position, known ...int64) *follower {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	f := &follower{
		t: t, batches: make(chan Batch), ended: make(chan error, 1), stop: func() { cancel(); <-done },
		position: from, granted: map[int64]int64{}, revoked: map[int64]int64{},
	}
	go func() {
		defer close(done)
		f.ended <- s.Stream(ctx, from, known, func(b Batch) error {
			select {
			case f.batches <- b:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	t.Cleanup(f.stop)
	return f
}

// run takes batches until done is true or Stream returns.
func (f *follower) run(done func() bool) error {
	f.t.Helper()
	deadline := time.After(waitMax)
	for !done() {
		select {
		case b := <-f.batches:
			f.record(b)
		case err := <-f.ended:
			return err
		case <-deadline:
			f.t.Fatalf("timed out at revision %d", f.position.Revision)
		}
	}
	return nil
}

func (f *follower) record(b Batch) {
	f.t.Helper()
	at := f.position.Revision
	for _, revision := range b.Revisions {
		if at++; revision.Number != at {
			f.t.Fatalf("got revision %d, want %d", revision.Number, at)
		}
	}
	if b.Position.Revision != at || b.SourceRevision < at {
		f.t.Fatalf("after revision %d, the position is %d and the source's revision %d", at, b.Position.Revision, b.SourceRevision)
	}
	for _, lease := range b.Granted {
		if f.granted[lease.ID] != 0 && f.revoked[lease.ID] == 0 {
			f.t.Fatalf("lease %d was reported twice", lease.ID)
		}
		f.granted[lease.ID] = lease.TTL
	}
	for _, id := range b.Revoked {
		f.revoked[id] = at
	}
	f.position, f.last, f.revisions = b.Position, b, append(f.revisions, b.Revisions...)
	f.count++
}

func (f *follower) until(done func() bool) {
	f.t.Helper()
	must(f.t, f.run(done))
}

// reach waits for a batch at or after a revision.
func (f *follower) reach(revision int64) *follower {
	f.t.Helper()
	f.until(func() bool { return f.count > 0 && f.position.Revision >= revision })
	return f
}

// fails waits for Stream to return an error, and checks the last revision that was delivered.
func (f *follower) fails(want error, last int64) {
	f.t.Helper()
	err := f.run(func() bool { return f.position.Revision > last })
	if !errors.Is(err, want) || f.position.Revision != last {
		f.t.Fatalf("got %v at revision %d, want %v at revision %d", err, f.position.Revision, want, last)
	}
}
