package feed

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/receive"
)

// Stores opens long-running requests at a store and fails over to the other stores. It is safe for concurrent use.
type Stores struct {
	directory        *cluster.Directory
	member, attached func() uint64
	detour           atomic.Pointer[detour]
}

// NewStores returns a Stores. member returns the member that the gateway is bound to, and attached returns the
// member whose store delivers the session's outcomes.
func NewStores(d *cluster.Directory, member, attached func() uint64) *Stores {
	return &Stores{directory: d, member: member, attached: attached}
}

// eachStore calls open for one store after another, in the directory's order, until a call succeeds.
func eachStore[T any](ctx context.Context, s *Stores, prefer uint64, open func(member uint64, c storepb.StoreClient) (T, error)) (got T, err error) {
	err = rpctypes.ErrGRPCUnhealthy
	for _, member := range s.directory.View().Stores(prefer) {
		var client storepb.StoreClient
		if client, err = s.directory.StoreBulk(member); err != nil {
			continue
		}
		if got, err = open(member, client); err == nil || ctx.Err() != nil {
			return got, err
		}
	}
	return got, err
}

// followFirstMax limits the wait for a store's first batch; an idle store sends several per second. It must be
// shorter than the time that a bus.Reader waits, or no second store would be tried.
const followFirstMax = time.Second

// Follow implements bus.Pull. If every store fails and one of them returned ErrFollowBehind, Follow returns that
// error, because the reader must act on it.
func (s *Stores) Follow(ctx context.Context, after logid.ID) (bus.Feed, error) {
	behind := false
	got, err := eachStore(ctx, s, s.member(), func(member uint64, c storepb.StoreClient) (bus.Feed, error) {
		feed, err := s.followOne(ctx, member, c, after)
		behind = behind || errors.Is(err, errs.ErrFollowBehind)
		return feed, err
	})
	if err != nil && behind {
		err = errs.ErrFollowBehind
	}
	return got, err
}

// followOne opens the change feed of one store and waits for the first batch, which shows that the store can serve
// it. The stream ends when the directory prefers another store.
func (s *Stores) followOne(ctx context.Context, member uint64, c storepb.StoreClient, after logid.ID) (bus.Feed, error) {
	ctx, cancel := s.directory.AtStore(ctx, member, s.member())
	patience := time.AfterFunc(followFirstMax, cancel)
	stream, err := c.Follow(ctx, &storepb.FollowRequest{After: after.Proto()})
	if err == nil {
		var first *buspb.Batch
		if first, err = stream.Recv(); err == nil && patience.Stop() {
			return &peekedStream{stream, cancel, first}, nil
		}
	}
	cancel()
	if err == nil {
		err = context.DeadlineExceeded
	}
	return nil, err
}

// peekedStream is a Follow stream whose first batch has already been received.
type peekedStream struct {
	stream storepb.Store_FollowClient
	cancel context.CancelFunc
	first  *buspb.Batch
}

func (f *peekedStream) Recv() (*buspb.Batch, error) {
	if b := f.first; b != nil {
		f.first = nil
		return b, nil
	}
	b, err := f.stream.Recv()
	if err != nil {
		f.cancel()
	}
	return b, err
}

// Each is called by bus.Each. It lets a store in the same process run handle.
func (f *peekedStream) Each(handle func(*buspb.Batch)) error {
	defer f.cancel()
	if b := f.first; b != nil {
		f.first = nil
		handle(b)
	}
	return receive.Each(f.stream, func(b *buspb.Batch) error {
		handle(b)
		return nil
	})
}

// historyDetour is how long history is read from another store after a store has failed to serve it.
const historyDetour = 30 * time.Second

// detour names the store that is tried first for history, instead of the bound member's store.
type detour struct {
	member uint64
	until  time.Time
}

// History opens the event history of a key range at a store. Some failures show only while the stream is read.
// The watch hub then retries, and History starts with the next store.
func (s *Stores) History(ctx context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
	first := s.member()
	if d := s.detour.Load(); d != nil && time.Now().Before(d.until) {
		first = d.member
	}
	return eachStore(ctx, s, first, func(member uint64, c storepb.StoreClient) (watch.HistoryStream, error) {
		at, _ := s.directory.AtStore(ctx, member, 0) // the hub ends ctx
		observe := func(err error) {
			if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, rpctypes.ErrGRPCCompacted) && !errors.Is(context.Cause(ctx), context.Canceled) {
				s.avoid(member)
			}
		}
		stream, err := c.History(at, r)
		observe(err)
		return observedStream{stream, observe}, err
	})
}

// avoid makes History start with the store after the given member's. It does nothing if the directory no longer
// lists that store.
func (s *Stores) avoid(member uint64) {
	healthy := s.directory.View().Stores(0)
	if at := slices.Index(healthy, member); at >= 0 {
		s.detour.Store(&detour{healthy[(at+1)%len(healthy)], time.Now().Add(historyDetour)})
	}
}

// observedStream passes the result of each Recv to observe.
type observedStream struct {
	watch.HistoryStream
	observe func(error)
}

func (o observedStream) Recv() (*storepb.HistoryChunk, error) {
	chunk, err := o.HistoryStream.Recv()
	o.observe(err)
	return chunk, err
}

// compactedRetry is the pause after all stores have failed a WaitCompacted request.
const compactedRetry = 100 * time.Millisecond

// WaitCompacted waits until a store has finished the compaction. It starts with the store that delivers the session's
// outcomes, which has applied the command, and fails over to the others.
func (s *Stores) WaitCompacted(ctx context.Context, revision int64) error {
	for {
		_, err := eachStore(ctx, s, s.attached(), func(member uint64, c storepb.StoreClient) (*storepb.WaitCompactedResponse, error) {
			ctx, cancel := s.directory.AtStore(ctx, member, 0)
			defer cancel()
			return c.WaitCompacted(ctx, &storepb.WaitCompactedRequest{CompactRevision: revision})
		})
		if err == nil {
			return nil
		}
		if err := clock.Sleep(ctx, compactedRetry); err != nil {
			return err
		}
	}
}
