package publish

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// HeartbeatEvery is how often an idle store says that it is.
const HeartbeatEvery = 100 * time.Millisecond

// outageWarnAfter lets NATS start later than the store without a warning.
const outageWarnAfter = 10 * time.Second

// Publisher joins a Ring to the bus and to followers.
type Publisher struct {
	Ring    *Ring
	Bus     bus.Publisher // nil is none
	Clock   clock.Clock
	Log     *slog.Logger
	Batches prometheus.Counter // published
	Failed  prometheus.Counter // and those that went nowhere
	// ChangedKeys summarizes the keys that have changed after a position, up to a revision.
	ChangedKeys func(ctx context.Context, since bus.Position, through int64) (*buspb.KeySummary, error)
	// Events returns the revisions after one revision up to another, with all their events.
	Events func(ctx context.Context, after, through int64) ([]*buspb.Revision, error)

	compressed compressedBatches
	// completing is held during Complete, so that followers share one read and no purge overtakes it.
	completing sync.Mutex
}

// Run publishes to the bus while the store is told to, until ctx ends. What was
// applied while another store was to publish is not made up for: receivers see
// the gap and pull.
func (p *Publisher) Run(ctx context.Context) error {
	if p.Bus == nil {
		<-ctx.Done()
		return nil
	}
	var failing outage
	for ctx.Err() == nil {
		v := p.Ring.after(math.MaxUint64)
		if v.publish {
			p.publishWhileChosen(ctx, v.chosenAfter, &failing)
			continue
		}
		select { // a store that does not publish wakes neither for batches nor for heartbeats
		case <-v.chosen:
		case <-ctx.Done():
		}
	}
	return nil
}

// publishWhileChosen publishes the batches after index at, until another store is chosen or ctx ends.
func (p *Publisher) publishWhileChosen(ctx context.Context, at logid.Index, failing *outage) {
	tick := p.Clock.Ticker(HeartbeatEvery)
	defer tick.Stop()
	idle := true
	for {
		v := p.Ring.after(at)
		if !v.publish {
			return
		}
		if v.behind {
			at = logid.Index(v.end.At.GetIndex())
		}
		for _, b := range v.batches {
			p.publish(ctx, b, failing)
			at, idle = logid.Index(b.At.Index), false
		}
		if len(v.batches) > 0 {
			continue
		}
		select {
		case <-v.added:
		case <-tick.C():
			if idle {
				p.publish(ctx, v.end, failing)
			}
			idle = true
		case <-ctx.Done():
			return
		}
	}
}

// outage is a series of failed publications.
type outage struct {
	begun, logged bool
	since         time.Duration
}

// publish logs an outage once, when it has lasted for outageWarnAfter.
func (p *Publisher) publish(ctx context.Context, b *buspb.Batch, o *outage) {
	err := p.Bus.Publish(ctx, b)
	if err == nil {
		p.Batches.Inc()
		*o = outage{}
		return
	}
	p.Failed.Inc()
	if !o.begun {
		o.begun, o.since = true, p.Clock.Now()
	}
	if !o.logged && p.Clock.Now()-o.since >= outageWarnAfter && ctx.Err() == nil {
		o.logged = true
		p.Log.Warn("publishing to NATS failed; gateways read changes from the stores until it works again", "index", b.At.GetIndex(), "err", err)
	}
}

// Follow sends every batch after the position req.After, never an incomplete one. Without that position, it begins with firstBatch.
// It compresses batches for a caller that accepts them and is in another process.
func (p *Publisher) Follow(req *storepb.FollowRequest, g grpc.ServerStreamingServer[buspb.Batch]) error {
	ctx := g.Context()
	after := logid.FromProto(req.After)
	_, remote := peer.FromContext(ctx)
	if remote && req.Compression {
		g = compressingStream{g, p}
		defer p.compressed.trim(p.Ring) // runs after leave
	}
	received, leave := p.Ring.join(after.Index)
	defer leave()
	v := p.Ring.after(after.Index)
	if after.IsZero() {
		after = logid.FromProto(v.end.At)
		err := g.Send(p.firstBatch(ctx, req, v.end))
		if err != nil {
			return err
		}
	}
	tick := p.Clock.Ticker(HeartbeatEvery)
	defer tick.Stop()
	at, idle := after.Index, true
	for {
		received.Store(uint64(at))
		v = p.Ring.after(at)
		if v.behind || !after.IsZero() && v.end.At.GetEpoch() != uint64(after.Epoch) {
			return errs.ErrFollowBehind
		}
		if slices.ContainsFunc(v.batches, bus.MustPull) {
			if err := p.Complete(ctx, at, v.batches[len(v.batches)-1].Revision); err != nil {
				return err
			}
			continue
		}
		for _, b := range v.batches {
			if err := g.Send(b); err != nil {
				return err
			}
			at, idle = logid.Index(b.At.Index), false
		}
		if len(v.batches) > 0 {
			continue
		}
		select {
		case <-v.added:
		case <-tick.C():
			if idle && at == logid.Index(v.end.At.GetIndex()) {
				if err := g.Send(v.end); err != nil {
					return err
				}
			}
			idle = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// firstBatch returns a batch that leads from req.Since to the heartbeat end, with a summary of the keys in between. If
// the caller has not asked for that, or the history cannot provide it, firstBatch returns end.
func (p *Publisher) firstBatch(ctx context.Context, req *storepb.FollowRequest, end *buspb.Batch) *buspb.Batch {
	since := bus.Position{At: logid.FromProto(req.Since), Revision: req.SinceRevision}
	if since.At.IsZero() || uint64(since.At.Index) >= end.At.GetIndex() {
		return end
	}
	keys, err := p.ChangedKeys(ctx, since, end.Revision)
	if err != nil {
		p.Log.Debug("summarizing a gap in a gateway's change feed failed; the gateway resets its feed", "revision", since.Revision, "err", err)
		return end
	}
	b := bus.ToPull(end)
	b.PrevIndex, b.PrevRevision = uint64(since.At.Index), since.Revision
	b.Omitted = keys
	return b
}
