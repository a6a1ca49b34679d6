package pipeline

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

const (
	// reportEvery is the shortest time between two reports of progress.
	reportEvery = 100 * time.Millisecond
	// catchUpMax limits the wait of readers at the end of a standby. It exceeds the delays of the leader and of the local
	// consensusd together, and matters only if one of them has failed or the machine is overloaded.
	catchUpMax = 50 * time.Millisecond
)

// The conditions for a standby. The cluster simulation relaxes them.
var (
	// unusedMin is how long nobody must have used the store.
	unusedMin = time.Second
	// roundTripMax is the time within which one read index of the term must have arrived. The first reader after a standby
	// waits for a read index, so a member that is far from the leader stays awake.
	roundTripMax = 5 * time.Millisecond
)

// reporter sends the store's progress on one Deliver stream, and begins and ends the standby.
type reporter struct {
	*Pipeline
	stream consensuspb.Consensus_DeliverClient
	own    bool // the stream is from the local consensusd

	// unusedSince is the time of Clock at which the store was last used, or last failed to go on standby.
	unusedSince time.Duration
	// nearIn is the term in which a read index has arrived within roundTripMax, or 0.
	nearIn logid.Term
	// needed is nil unless the store is on standby.
	needed <-chan struct{}
}

// run reports after each change, until ctx ends or the stream fails. A store without writes stays as it is, because
// a standby would save nothing.
func (r *reporter) run(ctx context.Context) {
	defer r.State.Standby.End()
	r.unusedSince = r.Clock.Now()
	for r.send() == nil {
		// The pause ends at the same time as the process's other periodic work.
		progressed := await(ctx, r.needed, clock.Next(reportEvery)) && await(ctx, r.needed, r.progress)
		switch {
		case ctx.Err() != nil:
			return
		case !progressed:
			r.catchUp(ctx)
		case r.needed == nil:
			r.maybeBeginStandby(ctx)
		}
	}
}

// await waits for an event, and returns false if the store is needed first or ctx ends.
func await[T time.Time | struct{}](ctx context.Context, needed <-chan struct{}, event <-chan T) bool {
	select {
	case <-event:
		return true
	case <-needed:
	case <-ctx.Done():
	}
	return false
}

func (r *reporter) send() error {
	return r.stream.Send(&consensuspb.DeliverRequest{Progress: &consensuspb.DeliverProgress{
		Applied: r.State.View().Log.Proto(), Synced: r.synced.Load().Log.Proto(), Standby: r.needed != nil,
	}})
}

// maybeBeginStandby puts the store on standby if nobody has used it for unusedMin, and it could catch up quickly.
func (r *reporter) maybeBeginStandby(ctx context.Context) {
	now := r.Clock.Now()
	if r.State.Standby.TakeUsed() || !r.own || !r.HasBus {
		r.unusedSince = now
	}
	if now-r.unusedSince < unusedMin {
		return
	}
	if !r.nearLeader(ctx) {
		r.unusedSince = now
		return
	}
	r.needed = r.State.Standby.Begin()
	r.Log.Debug("the store is on standby")
}

// nearLeader reports whether a read index arrives within roundTripMax. One success counts for the whole term, because a busy
// machine can also delay a read index.
func (r *reporter) nearLeader(ctx context.Context) bool {
	term := r.State.View().Term
	if r.nearIn == term {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, roundTripMax)
	defer cancel()
	if _, err := r.AskReadIndex(ctx); err != nil {
		return false
	}
	r.nearIn = term
	return true
}

// catchUp ends the standby once the store has the delayed entries. The report releases those at the local consensusd,
// and the request for a read index releases those at the leader.
func (r *reporter) catchUp(ctx context.Context) {
	defer r.State.Standby.End()
	r.needed = nil
	if r.send() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	index, err := r.AskReadIndex(ctx)
	if err != nil {
		r.nearIn = 0
		return
	}
	_ = r.waitApplied(ctx, index) // a store that is behind serves what it has, as without a standby
}

// AskReadIndex returns an index at or above every committed entry. It asks the local consensusd, which need not lead.
func (p *Pipeline) AskReadIndex(ctx context.Context) (logid.Index, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := p.Dialer.Dial(p.Consensus[0], dial.Control)
	if err != nil {
		return 0, err
	}
	stream, err := consensuspb.NewReadIndexesClient(conn).Stream(ctx)
	if err != nil {
		return 0, err
	}
	_ = stream.Send(&consensuspb.ReadIndexRequest{}) // Recv returns the error
	response, err := stream.Recv()
	return logid.Index(response.GetRead().GetIndex()), err
}
