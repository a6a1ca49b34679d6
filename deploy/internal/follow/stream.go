package follow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// Revision holds all events of one revision.
type Revision struct {
	Number int64
	// Time is the local time at which the revision arrived.
	Time   time.Time
	Events []*mvccpb.Event
}

// Batch is a part of the source's history. The handler may keep the batch, but must not modify it.
type Batch struct {
	// Revisions are whole and contiguous. They are empty if the source has not changed.
	Revisions []Revision
	// Granted has the leases that the events name or that a list has found, unless an earlier batch
	// of the same Stream call had them. A lease that ended before its lookup is omitted.
	Granted []Lease
	// Revoked has leases that ended at or before Position. No lease is in both Granted and Revoked.
	Revoked []int64
	// Position is the position after this batch.
	Position Position
	// SourceRevision is the newest revision that the source is known to have reached. It includes
	// every write that was acknowledged before the local time SourceTime.
	SourceRevision int64
	SourceTime     time.Time
}

// errStalled ends a connection whose watch is silent although the source is ahead.
var errStalled = errors.New("the watch has stalled")

// errToggleFragments ends a connection whose watch needs fragments, or no longer needs them.
var errToggleFragments = errors.New("the watch has to turn fragments on or off")

// stream is the state of a Stream call that outlives a connection.
type stream struct {
	source   *Source
	handle   func(Batch) error
	position Position // of the last batch
	leases   leaseTable
	// started is true once a batch has been delivered.
	started bool
	// stall is the current value of limits.stall, with its doublings.
	stall time.Duration
	// warned is the time of the last warning, and interrupted is true from that warning to the next batch.
	warned      time.Time
	interrupted bool
}

// Stream calls handle with the changes after from, until ctx ends or handle fails. It returns the
// error of ctx or of handle. While the source is reachable, there is at least one batch a second.
// Otherwise there is none, and Stream keeps reconnecting. While handle blocks, Stream reads ahead
// by a bounded amount. known lists the leases that the caller holds, so that their end is reported.
//
// If Stream cannot continue without a gap, the error wraps ErrCompacted, ErrOtherCluster or
// ErrOtherHistory. Rejected credentials are an error only before the first batch.
func (s *Source) Stream(ctx context.Context, from Position, known []int64, handle func(Batch) error) error {
	if from.Revision < 1 || len(from.Witness) != 0 && len(from.Witness) != len(witness{}) {
		return fmt.Errorf("invalid position: revision %d with a witness of %d bytes", from.Revision, len(from.Witness))
	}
	st := &stream{source: s, handle: handle, position: from, leases: newLeaseTable(known), stall: s.limits.stall}
	for {
		err := s.tryEndpoints(ctx, func(endpoint string) error {
			err := st.follow(ctx, endpoint, false)
			for fragments := true; errors.Is(err, errToggleFragments); fragments = !fragments {
				err = st.follow(ctx, endpoint, fragments)
			}
			if ctx.Err() == nil && !isFinal(err) && (st.started || !isDenied(err)) {
				st.warn(endpoint, err)
			}
			return err
		})
		var local localError
		switch {
		case errors.As(err, &local):
			return local.error
		case isFinal(err), isDenied(err) && !st.started:
			return err
		}
		pause := s.limits.retry
		if isDenied(err) {
			pause = s.limits.call // Each login costs the source a password hash.
		}
		if err := clock.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// warn logs a failed connection, at a limited rate. The end of an old connection is no failure.
func (st *stream) warn(endpoint string, err error) {
	if time.Since(st.warned) < st.source.limits.warn || errors.Is(err, errs.ErrConnectionAged) {
		return
	}
	st.warned, st.interrupted = time.Now(), true
	st.source.log.Warn("reading from the source failed; reconnecting", "endpoint", endpoint, "revision", st.position.Revision, "error", err)
}

// deliver passes a batch to the handler and advances the position.
func (st *stream) deliver(endpoint string, batch Batch) error {
	if st.interrupted {
		st.interrupted = false
		st.source.log.Info("reading from the source resumed", "endpoint", endpoint, "revision", st.position.Revision)
	}
	st.started, st.position = true, batch.Position
	if err := st.handle(batch); err != nil {
		return localError{err}
	}
	return nil
}
