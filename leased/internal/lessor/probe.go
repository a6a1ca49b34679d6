package lessor

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/leasepb"
	"github.com/quartet-kv/quartet/services/lib/receive"
)

// observation is a stream on which the primary sends its status every ProbeInterval. Each status answers a probe of
// the machine. A call for each probe would cost a fifth of an idle cluster's CPU.
type observation struct {
	member uint64
	stop   context.CancelFunc
}

// startProbe ensures that the machine receives a response of a member's lessor, or learns that there is none.
func (l *Lessor) startProbe(ctx context.Context, member uint64) {
	if l.observation != nil {
		return
	}
	observing, stop := context.WithCancel(ctx)
	l.observation = &observation{member, stop}
	interval := l.machine.cfg.ProbeInterval
	l.tasks.Go(func() {
		defer stop()
		var status *leasepb.Status
		err := l.observe(observing, stop, member, interval)
		if observing.Err() == nil {
			// The call reveals whether a broken stream means a dead process.
			status, err = l.askStatus(observing, member)
		}
		if err != nil {
			l.deps.Log.Debug("the primary lessor did not respond", "member", fmt.Sprintf("%x", member), "err", err)
		}
		l.post(ctx, func(*machine) {
			l.observation = nil
			l.onProbed(member, status, err)
		})
	})
}

// maybeStopProbe ends the observation of a lessor that no longer has the newest claim.
func (l *Lessor) maybeStopProbe() {
	if o := l.observation; o != nil && o.member != l.machine.feed.claimant {
		o.stop()
	}
}

// observe passes the statuses of a member's lessor to the machine until the stream ends. It calls stop, which must end
// ctx, if a status is overdue by probeMax.
func (l *Lessor) observe(ctx context.Context, stop context.CancelFunc, member uint64, interval time.Duration) error {
	overdue := time.AfterFunc(probeMax, stop)
	defer overdue.Stop()
	client, err := l.deps.Directory.LessorStatuses(member)
	if err != nil {
		return err
	}
	stream, err := client.Observe(ctx, &leasepb.ObserveRequest{IntervalMs: uint32(interval.Milliseconds())})
	if err != nil {
		return err
	}
	return receive.Each(stream, func(status *leasepb.Status) error {
		if status.MemberId != member { // a relay follows the leadership, so the route must be chosen again
			return fmt.Errorf("the status is from member %x", status.MemberId)
		}
		overdue.Reset(interval + probeMax)
		if !l.post(ctx, func(*machine) { l.onProbed(member, status, nil) }) {
			return ctx.Err()
		}
		return nil
	})
}

func (l *Lessor) askStatus(ctx context.Context, member uint64) (*leasepb.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	client, err := l.deps.Directory.Lessor(member)
	if err != nil {
		return nil, err
	}
	return client.GetStatus(ctx, &leasepb.GetStatusRequest{})
}

// onProbed passes a status, or the reason for its absence, to the machine.
func (l *Lessor) onProbed(member uint64, status *leasepb.Status, err error) {
	l.machine.onProbed(member, status)
	// A refusal shows a dead process only if the network still reaches the member's separate consensusd.
	host, _ := l.deps.Directory.View().Member(member)
	refused := grpcstatus.Code(err) == codes.Unavailable && host.Reachable && host.LeaseAddress != host.ConsensusAddress
	if refused || status.GetStoreLost() {
		l.machine.onPrimaryGone(member)
	}
}
