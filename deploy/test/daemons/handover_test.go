package daemons

import (
	"context"
	"fmt"
	"maps"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const connectionAge = 10 * time.Second

func ageing(c *gatewayd.Config) { c.ConnectionAgeMax = connectionAge }

func asClientv3(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataClientAPIVersionKey, "3.7")
}

func put(t *testing.T, conn *grpc.ClientConn, key, value string) int64 {
	t.Helper()
	resp, err := etcdserverpb.NewKVClient(conn).Put(testContext(t), &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(value)})
	check(t, err)
	return resp.Header.Revision
}

func addWatcher(t *testing.T, watch etcdserverpb.Watch_WatchClient, key string, from int64) {
	t.Helper()
	create(t, watch, &etcdserverpb.WatchCreateRequest{Key: []byte(key), StartRevision: from})
}

func create(t *testing.T, watch etcdserverpb.Watch_WatchClient, r *etcdserverpb.WatchCreateRequest) {
	t.Helper()
	check(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: r}}))
	for resp, err := watch.Recv(); !resp.GetCreated(); resp, err = watch.Recv() {
		check(t, err)
	}
}

// readToEnd returns the number of events and the progress responses of a stream that the gateway ends.
func readToEnd(t *testing.T, watch etcdserverpb.Watch_WatchClient) (events int, progress map[int64]int64) {
	t.Helper()
	progress = map[int64]int64{}
	for {
		resp, err := watch.Recv()
		if status.Code(err) == codes.Unavailable {
			return events, progress
		}
		check(t, err)
		if events += len(resp.Events); len(resp.Events) == 0 {
			progress[resp.WatchId] = resp.Header.Revision
		}
	}
}

// Old versions of clientv3 resume at the revision of a progress response, and would repeat an event of that revision.
func TestStopSendsProgressOnlyToQuietWatchersThatHaveAsked(t *testing.T) {
	for _, toAll := range []bool{false, true} {
		inBubble(t, 1, func(t *testing.T, c *testCluster) {
			g := c.gateway(t, func(c *gatewayd.Config) { c.WatchProgressOnHandover = toAll })
			conn := g.conn(t)
			watch := openWatch(t, asClientv3(testContext(t)), conn, 0)
			addWatcher(t, watch, "quiet", 0)
			addWatcher(t, watch, "future", 1000)
			create(t, watch, &etcdserverpb.WatchCreateRequest{Key: []byte("asks"), ProgressNotify: true})
			first, last := put(t, conn, "k", ""), put(t, conn, "k", "")
			time.Sleep(time.Second)
			addWatcher(t, watch, "k", first)
			time.Sleep(time.Second)
			g.stop()
			want := map[int64]int64{3: last}
			if toAll {
				want[1] = last
			}
			if _, progress := readToEnd(t, watch); !maps.Equal(progress, want) {
				t.Errorf("with the flag %t, the progress by watcher is %v, want %v", toAll, progress, want)
			}
		})
	}
}

// A note must never let a watcher skip an event.
func TestNoteServesOnlyTheRequestThatItDescribes(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		old, ctx := c.gateway(t, func(c *gatewayd.Config) { c.Name = "old" }), asClientv3(testContext(t))
		next, noPut := c.gateway(t, nil).conn(t), []etcdserverpb.WatchCreateRequest_FilterType{etcdserverpb.WatchCreateRequest_NOPUT}
		origin := put(t, old.conn(t), "origin", "")
		watch := openWatch(t, ctx, old.conn(t), 0)
		addWatcher(t, watch, "origin", 0)
		create(t, watch, &etcdserverpb.WatchCreateRequest{Key: []byte("filtered"), Filters: noPut})
		put(t, next, "filtered", "")
		must(etcdserverpb.NewKVClient(next).Compact(ctx, &etcdserverpb.CompactionRequest{Revision: put(t, next, "k2", "")}))
		time.Sleep(time.Second)
		old.stop()
		compacted := func(r *etcdserverpb.WatchCreateRequest) bool {
			watch := openWatch(t, ctx, next, 0)
			create(t, watch, r)
			time.Sleep(time.Second)
			check(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_ProgressRequest{ProgressRequest: &etcdserverpb.WatchProgressRequest{}}}))
			resp, err := watch.Recv()
			check(t, err)
			return resp.CompactRevision != 0
		}
		quiet := &etcdserverpb.WatchCreateRequest{Key: []byte("k"), StartRevision: origin}
		for r, want := range map[*etcdserverpb.WatchCreateRequest]bool{
			quiet: false,
			{Key: []byte("filtered"), StartRevision: origin, Filters: noPut}: false,
			{Key: []byte("filtered"), StartRevision: origin}:                 true,
			{Key: []byte("k"), StartRevision: origin - 1}:                    true,
			{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: origin}: true,
			{Key: []byte("origin"), StartRevision: origin}:                   true,
		} {
			if compacted(r) != want {
				t.Errorf("%v is compacted: %t", r, !want)
			}
		}
		time.Sleep(time.Minute)
		if !compacted(quiet) {
			t.Error("the note has not expired")
		}
	})
}

func TestWatcherThatIsBehindAtAStopMissesNoEvent(t *testing.T) {
	inFleet(t, 1, func(t *testing.T, f *fleet) {
		written := f.put("k")
		f.put("other")
		old := f.add()
		old.calls.block(storepb.Store_History_FullMethodName, errBlocked)
		responses := f.client().Watch(f.ctx, "k", clientv3.WithRev(written))
		f.balance(f.addUnbalanced())
		old.stop()
		f.put("k")
		if r := <-responses; len(r.Events) == 0 || r.Events[0].Kv.ModRevision != written {
			t.Errorf("the watcher from revision %d got %+v", written, r)
		}
	})
}

func TestStreamsOfOtherClientsStay(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, ageing)
		conn := g.conn(t)
		watch := openWatch(t, testContext(t), conn, 0)
		time.Sleep(3 * connectionAge)
		put(t, conn, "k", "")
		put(t, conn, "other", "")
		time.Sleep(time.Second)
		g.stop()
		if events, progress := readToEnd(t, watch); events != 1 || len(progress) > 0 {
			t.Errorf("the watcher got %d events and the progress %v", events, progress)
		}
	})
}

// clientv3 cancels its watchers when a stream is refused for lack of a leader, and a stopping leader causes an election.
func TestResumingWatchOutwaitsAnElection(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		conn := c.gateway(t, func(c *gatewayd.Config) { c.ElectionTimeout = 10 * time.Second }).conn(t) // outlasts split votes
		ctx := asClientv3(clientv3.WithRequireLeader(testContext(t)))
		put(t, conn, "k", "") // the gateway accepts clients
		c.calls.block(peerpb.Peer_Send_FullMethodName, errBlocked)
		time.Sleep(5 * time.Second)
		time.AfterFunc(time.Second, c.calls.unblock)
		openWatch(t, ctx, conn, 0)

		c.calls.block(peerpb.Peer_Send_FullMethodName, errBlocked)
		time.Sleep(5 * time.Second)
		for _, within := range []time.Duration{30 * time.Second, 0} {
			began := time.Now()
			watch, err := etcdserverpb.NewWatchClient(conn).Watch(ctx)
			check(t, err)
			if _, err := watch.Recv(); rpctypes.ErrorDesc(err) != rpctypes.ErrNoLeader.Error() || time.Since(began) > within {
				t.Errorf("without a leader, the stream returned %v after %v", err, time.Since(began))
			}
		}
		c.calls.unblock()
	})
}

// A store keeps its notes in memory, so the store of a member that has just restarted has none.
func TestNoteIsFoundBesideAStoreThatHasLostIt(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		old, ctx := c.gateway(t, func(c *gatewayd.Config) { c.Name = "old" }), asClientv3(testContext(t))
		conn := old.conn(t)
		origin := put(t, conn, "origin", "")
		openWatch(t, ctx, conn, 0)
		put(t, conn, "other", "")
		must(etcdserverpb.NewKVClient(conn).Compact(ctx, &etcdserverpb.CompactionRequest{Revision: put(t, conn, "other", "")}))
		time.Sleep(time.Second)
		old.stop()
		c.remove(t, 2)
		c.rejoin(t, 2)
		time.Sleep(10 * time.Second)
		next := c.gateway(t, func(c *gatewayd.Config) { c.Member = "m2" }).conn(t)
		watch := openWatch(t, ctx, next, origin)
		put(t, next, "k", "")
		resp, err := watch.Recv()
		check(t, err)
		if len(resp.Events) != 1 {
			t.Errorf("the watcher got %v", resp)
		}
	})
}

func TestClientv3SurvivesAStopAfterACompaction(t *testing.T) {
	c, ctx := startCluster(t, 1), testContext(t)
	old, next := c.gateway(t, nil), c.gateway(t, func(c *gatewayd.Config) { c.Name = "next" })
	var balancer atomic.Pointer[gateway]
	balancer.Store(old)
	client := newClient(t, func(ctx context.Context, addr string) (net.Conn, error) { return balancer.Load().dial(ctx, addr) }, "balancer")
	session, err := concurrency.NewSession(client)
	check(t, err)
	election := concurrency.NewElection(session, "election")
	check(t, election.Campaign(ctx, "0"))
	observed, busy := election.Observe(ctx), client.Watch(ctx, "busy")
	<-observed
	check(t, election.Proclaim(ctx, "1"))
	<-observed // from its watch
	var last int64
	for i := range 3 {
		last = put(t, client.ActiveConnection(), "busy", fmt.Sprint(i))
		<-busy
	}
	_, err = client.Compact(ctx, last)
	check(t, err)
	balancer.Store(next)
	old.stop()
	last = put(t, next.conn(t), "busy", "")
	if resp := <-busy; len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != last {
		t.Errorf("the busy watcher got %+v", resp)
	}
	check(t, election.Proclaim(ctx, "2"))
	if resp := <-observed; resp == nil || string(resp.Kvs[0].Value) != "2" {
		t.Errorf("the observer got %v", resp)
	}
}

// clientv3 logs in before it opens a stream, with the stream's metadata.
func TestLoginOutwaitsAnElection(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *testCluster) {
		conn := c.gateway(t, func(c *gatewayd.Config) { c.ElectionTimeout = 10 * time.Second }).conn(t)
		put(t, conn, "k", "")
		c.calls.block(peerpb.Peer_Send_FullMethodName, errBlocked)
		time.Sleep(5 * time.Second)
		time.AfterFunc(time.Second, c.calls.unblock)
		_, err := etcdserverpb.NewAuthClient(conn).Authenticate(asClientv3(clientv3.WithRequireLeader(testContext(t))), &etcdserverpb.AuthenticateRequest{})
		if rpctypes.ErrorDesc(err) != rpctypes.ErrAuthNotEnabled.Error() {
			t.Errorf("the login returned %v", err)
		}
	})
}
