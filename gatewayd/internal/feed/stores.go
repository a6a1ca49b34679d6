package feed

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/receive"
)

// returnInterval is how often a gateway that follows a remote store considers a change.
const returnInterval = 2 * time.Second

// Stores opens long-running requests at a store and fails over to the other stores. It is safe for concurrent use.
type Stores struct {
	directory        *cluster.Directory
	member, attached func() uint64
}

// NewStores returns a Stores. member returns the member that the gateway is bound to, and attached returns the
// member whose store delivers the session's outcomes.
func NewStores(d *cluster.Directory, member, attached func() uint64) *Stores {
	return &Stores{directory: d, member: member, attached: attached}
}

// Follow implements bus.Pull. It returns errs.ErrFollowBehind if a store no longer has the position in memory, and no
// other store answers soon.
func (s *Stores) Follow(ctx context.Context, after logid.ID) (bus.Feed, error) {
	return s.follow(ctx, &storepb.FollowRequest{After: after.Proto(), Summaries: true, Compression: true})
}

// Bridge implements the field of that name in bus.ReaderConfig.
func (s *Stores) Bridge(ctx context.Context, since bus.Position) (bus.Feed, error) {
	return s.follow(ctx, &storepb.FollowRequest{Since: since.At.Proto(), SinceRevision: since.Revision, Summaries: true, Compression: true})
}

// Publishing reports whether the leader has chosen a publisher, and that store responds.
func (s *Stores) Publishing() bool {
	v := s.directory.View()
	return v.Led() && v.Publisher != 0 && !v.StoreEjected(v.Publisher)
}

// follow opens a change feed, which ends with ctx. It waits until the gateway has known a leader. Before that, nothing
// shows whether the cluster has abandoned a store's entries, and the cache and the watchers would continue from such a store.
func (s *Stores) follow(ctx context.Context, r *storepb.FollowRequest) (bus.Feed, error) {
	for changed := s.directory.Changed(); s.directory.View().Term == 0; changed = s.directory.Changed() {
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	bound := s.member()
	return cluster.Ask(ctx, s.directory, cluster.Request{Prefer: bound, Stream: true},
		func(ctx context.Context, member uint64) (bus.Feed, error) { return s.followOne(ctx, member, bound, r) })
}

// followOne opens the change feed of member's store; bound is the gateway's own member. It waits for the first batch,
// which shows that the store can serve the feed. The stream ends with ctx, or when the gateway prefers another store.
func (s *Stores) followOne(ctx context.Context, member, bound uint64, r *storepb.FollowRequest) (bus.Feed, error) {
	client, err := s.directory.StoreBulk(member)
	if err != nil {
		return nil, err
	}
	ctx, leave := s.directory.AtStore(ctx, member, bound)
	feed := &peekedStream{}
	feed.stream, err = client.Follow(ctx, r)
	if err == nil {
		feed.first, err = feed.Recv()
	}
	// A stream with a position fills a gap and then ends. Any other stream stays open.
	if err == nil && r.After.GetIndex() == 0 && s.directory.View().Local != member {
		go s.leaveForPreferred(ctx, bound, leave)
	}
	return feed, err
}

// leaveForPreferred ends the feed of a remote store once the gateway has rebound, or its local store is the first choice again.
// The choice at the start would otherwise decide which store sends every later batch. It returns when ctx ends.
func (s *Stores) leaveForPreferred(ctx context.Context, bound uint64, leave context.CancelFunc) {
	defer leave()
	for clock.Sleep(ctx, clock.UntilNext(returnInterval)) == nil {
		v := s.directory.View()
		if s.member() != bound || s.directory.Penalties().First(v, cluster.Stored, bound) == v.Local {
			return
		}
	}
}

// peekedStream is a Follow stream whose first batch has already been received. It decompresses the batches. A corrupt
// batch ends the stream with an error, so that the caller requests that batch again.
type peekedStream struct {
	stream storepb.Store_FollowClient
	first  *buspb.Batch
}

func (f *peekedStream) Recv() (*buspb.Batch, error) {
	if b := f.first; b != nil {
		f.first = nil
		return b, nil
	}
	b, err := f.stream.Recv()
	if err != nil {
		return nil, err
	}
	return bus.Decompress(b)
}

// Each is called by bus.Each. It lets a store in the same process run handle.
func (f *peekedStream) Each(handle func(*buspb.Batch)) error {
	if b := f.first; b != nil {
		f.first = nil
		handle(b)
	}
	return receive.Each(f.stream, func(b *buspb.Batch) error {
		b, err := bus.Decompress(b)
		if err == nil {
			handle(b)
		}
		return err
	})
}

// History opens the event history of a key range at a store. Each store purges at its own time, so a Retained read
// looks for a store that still has the events and their previous values. If the stream fails later, the watch hub calls
// History again, and the store has a penalty by then. The stream may begin one revision before r.From.
func (s *Stores) History(ctx context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
	if !r.Retained || !r.PrevKv {
		return s.openHistory(ctx, r)
	}
	// A store that has purged exactly up to r.From serves that revision without its previous values, and reports no
	// error. Such a store refuses a read that begins one revision earlier.
	earlier := proto.CloneOf(r)
	earlier.From--
	stream, err := s.openHistory(ctx, earlier)
	if errors.Is(err, rpctypes.ErrGRPCCompacted) {
		return s.openHistory(ctx, r)
	}
	return stream, err
}

func (s *Stores) openHistory(ctx context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
	return cluster.OpenStream(ctx, s.directory, cluster.Request{Prefer: s.member(), Retained: r.Retained},
		func(ctx context.Context, c storepb.StoreClient) (storepb.Store_HistoryClient, error) {
			return c.History(ctx, r)
		})
}

// compactedRetry is the pause after all stores have failed a WaitCompacted request.
const compactedRetry = 100 * time.Millisecond

// WaitCompacted waits until a store has finished the compaction. It starts with the store that delivers the session's
// outcomes, which has applied the command, and fails over to the others.
func (s *Stores) WaitCompacted(ctx context.Context, revision int64) error {
	wait := func(ctx context.Context, member uint64) (*storepb.WaitCompactedResponse, error) {
		client, err := s.directory.StoreBulk(member)
		if err != nil {
			return nil, err
		}
		return client.WaitCompacted(ctx, &storepb.WaitCompactedRequest{CompactRevision: revision})
	}
	for {
		if _, err := cluster.Ask(ctx, s.directory, cluster.Request{Prefer: s.attached(), Long: true}, wait); err == nil {
			return nil
		}
		if err := clock.Sleep(ctx, compactedRetry); err != nil {
			return err
		}
	}
}
