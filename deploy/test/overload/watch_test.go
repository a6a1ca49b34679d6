package overload

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// stalledInHistory is watchers that start at different versions of one key, and read nothing. The watchers of every
// eighth connection then read while the others stay frozen. Watchers that arrive together share their reads of the
// history, so they arrive in the given number of waves.
func stalledInHistory(versions, size, waves int) load {
	const waveEvery = 125 * time.Millisecond
	return load{calls: 1200, frozen: true, finishEvery: fewConnections, prepare: func(r *run) action {
		key := []byte("history")
		req := put.with(&pb.PutRequest{Key: key, Value: value(size)})
		first := r.revision() + 1
		r.fill(versions, size, func(int) request { return req })
		return func(c *caller) error {
			pause(c.ctx, time.Duration(c.index%waves)*waveEvery)
			c.progress.Add(1)
			skipped := int64(c.index % 7 * versions / 20)
			return c.follow(key, first+skipped, skipped, int64(versions))
		}
	}}
}

// stalledUnderWrites is watchers that read nothing while their keys are written, and then all read. Few watchers share
// a key, so the events exceed the server's memory even if it holds each event once.
func stalledUnderWrites() load {
	const versions = 4
	const size = 512 << 10
	return load{calls: 400, frozen: true, finishEvery: 1, prepare: func(r *run) action {
		keys := 2 * r.target.percent
		first := r.revision() + 1
		data := value(size)
		r.during = append(r.during, func() {
			for i := range keys * versions {
				req := put.with(&pb.PutRequest{Key: name("live", i%keys), Value: data})
				r.eventually("a put of a watched key", func(ctx context.Context) error { return call(ctx, r.admin, req, nil) }, isRefusal)
			}
		})
		return func(c *caller) error { return c.follow(name("live", c.index%keys), first, 0, versions) }
	}}
}

// stalledInLargeRevision is watchers that read nothing of one delete, whose previous values take 20 MB.
func stalledInLargeRevision() load {
	key := []byte("data/")
	end := []byte("data0")
	creation := create(key, 0)
	creation.GetCreateRequest().RangeEnd = end
	creation.GetCreateRequest().PrevKv = true
	l := unread(300, 200, watch.with(creation))
	prepare := l.prepare
	l.prepare = func(r *run) action {
		op := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key, RangeEnd: end}}
		r.during = append(r.during, func() {
			check(r.t, call(r.ctx, r.admin, txn.with(&pb.TxnRequest{Success: []*pb.RequestOp{{Request: op}}}), nil))
			r.awaitArrival()
		})
		return prepare(r)
	}
	return l
}

// follow watches a key from a revision, and reads nothing until the thaw. It must then get each version after seen, up
// to last, in order. After a refusal or a disconnect, it resumes behind its last event.
//
// A server ends no healthy stream in favor of a new one. If the watcher is still refused when the stalled clients must have been
// disconnected, some of those streams therefore leave. An admitted watcher gets no such help.
func (c *caller) follow(key []byte, revision, seen, last int64) error {
	attempt := func() error {
		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		receive, err := c.open(ctx, watch.with(create(key, revision)))
		if err != nil {
			return err
		}
		err = c.freeze()
		for err == nil && seen < last {
			var events []*mvccpb.Event
			events, err = receiveEvents(receive)
			for _, event := range events {
				if event.Kv.Version != seen+1 {
					return fmt.Errorf("a watcher got version %d after version %d", event.Kv.Version, seen)
				}
				seen++
				revision = event.Kv.ModRevision + 1
				c.progress.Add(1)
			}
		}
		return err
	}
	thawedAt := sync.OnceValue(time.Now)
	for {
		err := attempt()
		if err == nil || c.thaw == nil || (!isRefusal(err) && !isDisconnect(err)) {
			return err
		}
		if c.freeze() != nil || !pause(c.ctx, 250*time.Millisecond) {
			return c.ctx.Err()
		}
		if time.Since(thawedAt()) > pauseTime && isRefusal(err) {
			c.makeRoom()
		}
	}
}

// idleWatchers is streams that each create watchers of keys that nobody writes, and read all responses.
func idleWatchers(streams, each int) load {
	return load{calls: streams, prepare: func(*run) action {
		var creations []proto.Message
		for i := range each {
			creations = append(creations, create(name("idle", i), 0))
		}
		req := watch.with(creations...)
		return func(c *caller) error {
			receive, err := c.open(c.ctx, req)
			for err == nil {
				c.progress.Add(1)
				_, err = receiveEvents(receive)
			}
			return err
		}
	}}
}

func create(key []byte, revision int64) *pb.WatchRequest {
	creation := &pb.WatchCreateRequest{Key: key, StartRevision: revision}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: creation}}
}

// receiveEvents reads one response of a watch stream. A canceled watcher is an error.
func receiveEvents(receive receiver) ([]*mvccpb.Event, error) {
	var response pb.WatchResponse
	err := receive(&response)
	if err != nil || !response.Canceled {
		return response.Events, err
	}
	return nil, fmt.Errorf("a watcher was canceled: %q", response.CancelReason)
}
