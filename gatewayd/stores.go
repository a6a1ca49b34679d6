package gatewayd

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/errs"
	"github.com/quartet-kv/quartet/services/logid"
)

// eachStore calls open with one store after another, in the directory's order, until one does
// not fail.
func eachStore[T any](ctx context.Context, f *face, prefer uint64, open func(member uint64, c storepb.StoreClient) (T, error)) (got T, err error) {
	err = rpctypes.ErrGRPCUnhealthy
	for _, member := range f.directory.View().Stores(prefer) {
		var client storepb.StoreClient
		if client, err = f.directory.StoreBulk(member); err != nil {
			continue
		}
		if got, err = open(member, client); err == nil || ctx.Err() != nil {
			return got, err
		}
	}
	return got, err
}

// followFirstMax is how long a store may take to say its first word: an idle one speaks up
// several times a second. It is less than a bus.Reader waits, or no second store were asked.
const followFirstMax = time.Second

// follow implements bus.Pull. Of several refusals, "behind" is the one that
// the reader must know.
func (f *face) follow(ctx context.Context, after logid.ID) (bus.Feed, error) {
	behind := false
	got, err := eachStore(ctx, f, f.member(), func(member uint64, c storepb.StoreClient) (bus.Feed, error) {
		feed, err := f.followOne(ctx, member, c, after)
		behind = behind || errors.Is(err, errs.ErrFollowBehind)
		return feed, err
	})
	if err != nil && behind {
		err = errs.ErrFollowBehind
	}
	return got, err
}

// followOne opens a feed at one store and waits for its first batch, since only
// then it is known to have one. The feed ends when a better store should be followed.
func (f *face) followOne(ctx context.Context, member uint64, c storepb.StoreClient, after logid.ID) (bus.Feed, error) {
	ctx, cancel := f.directory.AtStore(ctx, member, f.member())
	patience := time.AfterFunc(followFirstMax, cancel)
	stream, err := c.Follow(ctx, &storepb.FollowRequest{After: after.Proto()})
	if err == nil {
		var first *buspb.Batch
		if first, err = stream.Recv(); err == nil && patience.Stop() {
			return &feed{stream, cancel, first}, nil
		}
	}
	cancel()
	if err == nil {
		err = context.DeadlineExceeded
	}
	return nil, err
}

// feed is a stream of which the first message was received already.
type feed struct {
	stream storepb.Store_FollowClient
	cancel context.CancelFunc
	first  *buspb.Batch
}

func (f *feed) Recv() (*buspb.Batch, error) {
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

// historyDetour is how long history is read elsewhere after a store has failed at it.
const historyDetour = 30 * time.Second

// detour is the store that is asked first, in place of the own member's.
type detour struct {
	member uint64
	until  time.Time
}

// history opens the events of a range at a store. That a store is of no use shows only when it is
// read; the hub then asks again, and gets the next one.
func (f *face) history(ctx context.Context, r *storepb.HistoryRequest) (watch.HistoryStream, error) {
	first := f.member()
	if d := f.detour.Load(); d != nil && time.Now().Before(d.until) {
		first = d.member
	}
	return eachStore(ctx, f, first, func(member uint64, c storepb.StoreClient) (watch.HistoryStream, error) {
		at, _ := f.directory.AtStore(ctx, member, 0) // the hub ends ctx
		judge := func(err error) {
			if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, rpctypes.ErrGRPCCompacted) && !errors.Is(context.Cause(ctx), context.Canceled) {
				f.passOver(member)
			}
		}
		stream, err := c.History(at, r)
		judge(err)
		return judged{stream, judge}, err
	})
}

// passOver has history read at the next store after a member's, unless the directory sees to that.
func (f *face) passOver(member uint64) {
	well := f.directory.View().Stores(0)
	if at := slices.Index(well, member); at >= 0 {
		f.detour.Store(&detour{well[(at+1)%len(well)], time.Now().Add(historyDetour)})
	}
}

type judged struct {
	watch.HistoryStream
	judge func(error)
}

func (j judged) Recv() (*storepb.HistoryChunk, error) {
	chunk, err := j.HistoryStream.Recv()
	j.judge(err)
	return chunk, err
}

// compactedRetry is the pause before stores are asked again.
const compactedRetry = 100 * time.Millisecond

// waitCompacted asks the store whose outcomes the session reads, which has
// applied the compaction, and others when that one goes away meanwhile.
func (f *face) waitCompacted(ctx context.Context, revision int64) error {
	for {
		_, err := eachStore(ctx, f, f.session.Attached(), func(member uint64, c storepb.StoreClient) (*storepb.WaitCompactedResponse, error) {
			ctx, cancel := f.directory.AtStore(ctx, member, 0)
			defer cancel()
			return c.WaitCompacted(ctx, &storepb.WaitCompactedRequest{CompactRevision: revision})
		})
		if err == nil {
			return nil
		}
		select {
		case <-time.After(compactedRetry):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
