package follow

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// session is one connection of a stream. One goroutine runs its methods. The watch, the poller and
// the lists of leases have their own goroutines, and report through channels.
type session struct {
	*stream
	member *member
	watch  *watch
	poller *poller
	// dropsDeletes is true for a server that needs checkCatchUp.
	dropsDeletes bool

	// start is the position at which the watch began.
	start Position
	// created is true once the source has accepted the watch. verified is true once the source's
	// revision start.Revision is known to match the witness. A batch requires both.
	created, verified bool

	// partial has the events of a revision that may continue in the next fragment.
	partial Revision
	// whole has the revisions of the next batch, and wholeBytes is their size.
	whole      []Revision
	wholeBytes int64
	// lastBytes is the size of the last revision that followed the start position.
	lastBytes int64
	// received is the last whole revision, and announced is the highest revision in a response's header.
	received, announced int64
	// inFragments is true if the last response with events was not the final fragment.
	inFragments, hadEvents bool
	// silentSince is when a poll first found the watch behind the source. A response resets it to zero.
	silentSince time.Time
}

// follow streams from one endpoint until an error occurs.
func (st *stream) follow(ctx context.Context, endpoint string, fragments bool) error {
	m, err := st.source.dial(ctx, endpoint)
	if err != nil {
		return err
	}
	defer m.close()
	s := &session{stream: st, member: m, watch: newWatch(fragments), start: st.position, received: st.position.Revision}
	if s.poller, err = newPoller(ctx, m, s.start); err != nil {
		return err
	}
	server, err := m.version(ctx)
	if err != nil {
		return err
	}
	s.dropsDeletes = server.dropsDeletes()
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	workers.Go(func() { s.watch.run(ctx, m, s.start) })
	workers.Go(func() { s.poller.run(ctx) })

	// At most one list of the leases is in flight. The first list follows the first batch.
	swept := make(chan sweep, 1)
	sweepTimer := time.NewTimer(0)
	defer sweepTimer.Stop()
	for err == nil {
		var sweepDue <-chan time.Time
		if s.created && s.verified {
			sweepDue = sweepTimer.C
		}
		select {
		case r := <-s.watch.responses:
			err = s.onResponses(ctx, r)
		case <-s.poller.updated:
			err = s.onPoll(ctx)
		case <-sweepDue:
			held := s.leases.ids()
			workers.Go(func() { swept <- m.sweep(ctx, held) })
		case result := <-swept:
			sweepTimer.Reset(m.limits.sweep)
			err = s.onSweep(ctx, result)
		case err = <-s.poller.failed:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return err
}

// onResponses processes a response and those that are queued behind it, and delivers their revisions.
func (s *session) onResponses(ctx context.Context, r response) error {
	wasReady := s.created && s.verified
	err := s.accept(ctx, r)
	for queued := len(s.watch.responses); queued > 0 && err == nil; queued-- {
		err = s.accept(ctx, <-s.watch.responses)
	}
	if err == nil && !s.verified {
		err = s.verifyWithoutEvents(ctx)
	}
	// Revisions that precede an error are valid, and a compaction may make this their only delivery.
	if len(s.whole) > 0 || err == nil && !wasReady {
		if flushErr := s.flush(ctx); flushErr != nil {
			return flushErr
		}
	}
	return err
}

// accept splits a response into revisions.
func (s *session) accept(ctx context.Context, r response) error {
	if r.err != nil {
		return r.err
	}
	s.watch.release(r)
	s.created = true
	if len(r.Events) == 0 {
		return nil
	}
	s.silentSince = time.Time{}
	if err := s.checkCatchUp(ctx, r); err != nil {
		return err
	}
	s.announced, s.inFragments, s.hadEvents = max(s.announced, r.GetHeader().GetRevision()), r.Fragment, true
	for _, event := range r.Events {
		if event.Kv.ModRevision != s.partial.Number {
			if err := s.complete(ctx); err != nil {
				return err
			}
			s.partial = Revision{Number: event.Kv.ModRevision, Time: r.arrived}
		}
		s.partial.Events = append(s.partial.Events, event)
	}
	if r.Fragment {
		return nil
	}
	return s.complete(ctx)
}

// checkCatchUp protects against servers that omit the deletes of the compact revision. Such a server
// serves a watcher that is behind with several reads of its history, and does not cancel the watcher
// if a read begins exactly at the compact revision. The first read is safe, because it begins at a
// revision that has been delivered before.
func (s *session) checkCatchUp(ctx context.Context, r response) error {
	first := r.Events[0].Kv.ModRevision
	behind := r.GetHeader().GetRevision() > first || s.announced >= first
	if !s.dropsDeletes || !s.hadEvents || s.inFragments || !behind {
		return nil
	}
	compacted, err := s.member.compactionReached(ctx, first)
	if compacted {
		return fmt.Errorf("%w: this version of etcd may have dropped the deletes of revision %d", ErrCompacted, first)
	}
	return err
}

// complete adds the partial revision, which is now whole, to the next batch.
func (s *session) complete(ctx context.Context) error {
	revision := s.partial
	s.partial = Revision{}
	if len(revision.Events) == 0 {
		return nil
	}
	if revision.Number == s.start.Revision && s.received == s.start.Revision {
		return s.verify(ctx, revision.Events)
	}
	if revision.Number <= s.received {
		return fmt.Errorf("the watch delivered revision %d after revision %d", revision.Number, s.received)
	}
	if revision.Number != s.received+1 {
		return s.gap(ctx, revision.Number)
	}
	if !s.verified {
		if err := s.verify(ctx, nil); err != nil {
			return err
		}
	}
	s.received = revision.Number
	s.whole = append(s.whole, revision)
	s.lastBytes = 0
	for _, event := range revision.Events {
		s.lastBytes += eventBytes(event)
	}
	s.wholeBytes += s.lastBytes
	if s.wholeBytes >= batchBytes || len(s.whole) >= batchRevisions {
		return s.flush(ctx)
	}
	return nil
}

// gap returns the error for a watch that skipped from s.received to next.
func (s *session) gap(ctx context.Context, next int64) error {
	compacted, err := s.member.compactionReached(ctx, s.received+1)
	if err != nil {
		return err
	}
	cause := ErrOtherHistory
	if compacted {
		cause = ErrCompacted
	}
	return fmt.Errorf("%w: the watch skipped from revision %d to %d", cause, s.received, next)
}

// matches reports whether events can be those of the start position's revision.
func (s *session) matches(ctx context.Context, events []*mvccpb.Event) (bool, error) {
	if len(s.start.Witness) == 0 {
		return true, nil
	}
	want, got := witness(s.start.Witness), witnessOf(events)
	if want == got || want.puts() != got.puts() {
		return want == got, nil
	}
	// Only the deletes differ. A compaction may have removed them from the source or from the snapshot.
	return s.member.compactionReached(ctx, s.start.Revision)
}

// verify fails unless events are those of the start position's revision.
func (s *session) verify(ctx context.Context, events []*mvccpb.Event) (err error) {
	if s.verified, err = s.matches(ctx, events); err != nil || s.verified {
		return err
	}
	return fmt.Errorf("%w: its revision %d has other changes than before", ErrOtherHistory, s.start.Revision)
}

// verifyWithoutEvents ends the wait for the events of the start position's revision if none need to
// arrive. If some arrive later, they are still compared with the witness.
func (s *session) verifyWithoutEvents(ctx context.Context) (err error) {
	s.verified, err = s.matches(ctx, nil)
	return err
}

// onPoll detects a stalled watch, and delivers a batch with the new reading.
func (s *session) onPoll(ctx context.Context) error {
	if s.created && !s.verified {
		if err := s.verifyWithoutEvents(ctx); err != nil {
			return err
		}
	}
	limits, latest := s.member.limits, s.poller.latest.Load()
	missing := latest.revision - s.received
	allowance := time.Duration(min(missing, int64(limits.stallMax/limits.stallPerRevision))) * limits.stallPerRevision
	switch {
	case missing <= 0 && s.watch.fragments && s.lastBytes > 0 && s.lastBytes < int64(limits.responseBytes):
		// The next watch begins with the last revision, which therefore has to fit into a response.
		return errToggleFragments
	case missing <= 0 && s.verified:
		s.silentSince, s.stall = time.Time{}, limits.stall
	case s.silentSince.IsZero():
		s.silentSince = time.Now()
	case len(s.watch.responses) == 0 && time.Since(s.silentSince) > s.stall+allowance:
		s.stall = min(2*s.stall, limits.stallMax)
		return fmt.Errorf("%w at revision %d, and the source is at revision %d", errStalled, s.received, latest.revision)
	}
	return s.flush(ctx)
}

func (s *session) onSweep(ctx context.Context, result sweep) error {
	if result.err != nil {
		if ctx.Err() == nil {
			s.source.log.Warn("listing the source's leases failed; retrying later", "endpoint", s.member.endpoint, "error", result.err)
		}
		return nil
	}
	s.leases.merge(result)
	if len(result.found) == 0 && len(result.ended) == 0 {
		return nil
	}
	return s.flush(ctx)
}

// flush delivers the whole revisions, if any, as a batch. If flush fails, the session must end.
func (s *session) flush(ctx context.Context) error {
	if !s.created || !s.verified {
		return nil
	}
	batch := Batch{Revisions: s.whole, Position: s.position}
	s.whole, s.wholeBytes = nil, 0
	if err := ctx.Err(); err != nil {
		return err
	}
	if n := len(batch.Revisions); n > 0 {
		w := witnessOf(batch.Revisions[n-1].Events)
		batch.Position.Revision, batch.Position.Witness = batch.Revisions[n-1].Number, w[:]
	}
	found, err := s.member.lookUp(ctx, s.leases.unreported(batch.Revisions))
	if err != nil {
		return err
	}
	batch.Granted, batch.Revoked = s.leases.advance(batch.Revisions, found, batch.Position.Revision)
	latest := s.poller.latest.Load()
	batch.Position.Term = latest.term
	batch.SourceRevision, batch.SourceTime = max(latest.revision, s.announced, batch.Position.Revision), latest.began
	return s.deliver(s.member.endpoint, batch)
}
