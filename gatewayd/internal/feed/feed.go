package feed

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/follow"
	"github.com/quartet-kv/quartet/services/bus/nats"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// Consumers receive the change feed.
type Consumers struct {
	// AuthVersion receives the version of the users and roles at each position. It must not block.
	AuthVersion func(version uint64, at logid.ID)
	// DependOn receives each position of the feed before the other consumers do.
	DependOn func(logid.ID)
	// Cache is nil if the cache is disabled.
	Cache *cache.Cache
	Hub   *watch.Hub
}

// Feed delivers applied batches to the gateway's Consumers.
type Feed struct {
	reader *bus.Reader
	sink   sink
	nats   *nats.Bus // nil without NATS
}

// New returns a Feed that reads as c specifies. If c has no Subscriber, the Feed follows a store through c.Pull.
// floor is the highest revision that the gateway has returned to a client.
func New(c bus.ReaderConfig, floor *rpc.Floor, to Consumers) *Feed {
	if c.Subscriber == nil {
		c.Subscriber = follow.New(c.Pull, bus.QueueLimits{})
	}
	broker, _ := c.Subscriber.(*nats.Bus)
	return &Feed{reader: bus.NewReader(c), sink: sink{Consumers: to, floor: floor}, nats: broker}
}

// Run delivers batches until ctx ends or the feed fails.
func (f *Feed) Run(ctx context.Context) error {
	err := f.reader.Run(ctx, &f.sink)
	if errors.Is(err, rpctypes.ErrGRPCStopped) { // not a failure: the hub stops before the feed
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// Pulls returns how often missing batches were fetched from a store.
func (f *Feed) Pulls() int64 { return f.reader.Pulls() }

// Revision returns the last revision that the feed has received, or 0.
func (f *Feed) Revision() int64 { return f.sink.revision.Load() }

// NATS returns the addresses of the NATS servers, or "" if the feed does not use NATS.
func (f *Feed) NATS() string {
	if f.nats == nil {
		return ""
	}
	return f.nats.Servers()
}

// UnreachableNATS returns the addresses of the NATS servers while they deliver no batches, and otherwise "".
func (f *Feed) UnreachableNATS() string {
	if !f.reader.Silent() {
		return ""
	}
	return f.NATS()
}

// sink implements bus.Sink.
type sink struct {
	Consumers
	floor    *rpc.Floor
	epoch    logid.Epoch  // of the last Reset
	revision atomic.Int64 // of the last batch or Reset
}

// Accept records the revision of a batch, and passes the batch to the consumers.
func (s *sink) Accept(ctx context.Context, b *buspb.Batch) error {
	s.revision.Store(b.Revision)
	at := logid.FromProto(b.At)
	s.DependOn(at)
	s.AuthVersion(b.AuthRevision, at)
	if s.Cache != nil {
		if err := s.Cache.Accept(b); err != nil {
			return err
		}
	}
	return s.Hub.Accept(ctx, b)
}

// Reset tells the consumers that the feed continues at p.
func (s *sink) Reset(ctx context.Context, p bus.Position) error {
	// If the gateway continued, reads would wait for revisions that no longer exist while it looks healthy.
	if floor := s.floor.Revision(); p.At.Epoch > s.epoch && p.Revision < min(floor, s.revision.Load()) {
		return fmt.Errorf("the cluster continues at revision %d, but this gateway has already served revision %d: %w", p.Revision, floor, cluster.ErrReplaced)
	}
	s.epoch = p.At.Epoch
	s.revision.Store(p.Revision)
	s.DependOn(p.At)
	s.AuthVersion(p.AuthRevision, p.At)
	if s.Cache != nil {
		s.Cache.Reset(p)
	}
	return s.Hub.Reset(ctx, p)
}
