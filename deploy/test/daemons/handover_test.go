package daemons

import (
	"context"
	"fmt"
	"maps"
	"net"
	"strings"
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
	create := &etcdserverpb.WatchCreateRequest{Key: []byte(key), StartRevision: from}
	check(t, watch.Send(&etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}}))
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
func TestHandOverSendsProgressOnlyToQuietWatchers(t *testing.T) {
	for _, stops := range []bool{false, true} {
		inBubble(t, 1, func(t *testing.T, c *testCluster) {
			g := c.gateway(t, ageing)
			conn := g.conn(t)
			watch := openWatch(t, asClientv3(testContext(t)), conn, 0)
			addWatcher(t, watch, "quiet", 0)
			addWatcher(t, watch, "future", 1000)
			first, last := put(t, conn, "k", ""), put(t, conn, "k", "")
			time.Sleep(time.Second)
			addWatcher(t, watch, "k", first)
			if time.Sleep(time.Second); stops {
				g.stop()
			}
			if _, progress := readToEnd(t, watch); !maps.Equal(progress, map[int64]int64{1: last}) {
				t.Errorf("stop %t: the progress by watcher is %v at revision %d", stops, progress, last)
			}
		})
	}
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

func TestSlowWatcherMovesOnceItHasCaughtUp(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		const puts = 40 // more than the outbox and gRPC's windows hold
		g := c.gateway(t, ageing)
		watch, writer := openWatch(t, asClientv3(testContext(t)), g.conn(t), 0), g.conn(t)
		for range puts {
			put(t, writer, "k", strings.Repeat("v", 1<<20))
		}
		time.Sleep(2 * connectionAge)
		if events, _ := readToEnd(t, watch); events != puts {
			t.Errorf("the stream ended after %d of %d events", events, puts)
		}
	})
}

func TestWatchersMoveAtALimitedRate(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		const streams, perSecond = 1000, 200
		conn, ctx := c.gateway(t, ageing).conn(t), asClientv3(testContext(t))
		var watches []etcdserverpb.Watch_WatchClient
		for range streams {
			watches = append(watches, openWatch(t, ctx, conn, 0))
		}
		began := time.Now()
		for _, watch := range watches {
			readToEnd(t, watch)
		}
		// gRPC shortens the age by up to a tenth, and one second's streams move at once.
		if took := time.Since(began); took < connectionAge*9/10+(streams/perSecond-1)*time.Second {
			t.Errorf("all streams had moved after %v", took)
		}
	})
}

func TestKeepAlivesMoveAfterAResponse(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *testCluster) {
		leases, ctx := etcdserverpb.NewLeaseClient(c.gateway(t, ageing).conn(t)), testContext(t)
		lease, err := leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{TTL: 100})
		check(t, err)
		for want, ctx := range map[codes.Code]context.Context{codes.OK: ctx, codes.Unavailable: asClientv3(ctx)} {
			stream, err := leases.LeaseKeepAlive(ctx)
			check(t, err)
			renew := func() error {
				_ = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: lease.ID}) // Recv returns the status
				_, err := stream.Recv()
				time.Sleep(connectionAge * 6 / 5)
				return err
			}
			check(t, renew())
			check(t, renew())
			if err := renew(); status.Code(err) != want {
				t.Errorf("the keep-alive on an old connection returned %v, want %v", err, want)
			}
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

// endsWithin reports whether the gateway ends a stream in time.
func endsWithin(watch etcdserverpb.Watch_WatchClient, d time.Duration) bool {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for err := error(nil); err == nil; {
			_, err = watch.Recv()
		}
	}()
	select {
	case <-ended:
		return true
	case <-time.After(d):
		return false
	}
}

func TestStreamsStayWhileAMoveCouldHarmThem(t *testing.T) {
	for name, c := range map[string]struct {
		metadata       []string
		creates, moves bool
	}{
		"an idle stream":                   {metadata: []string{rpctypes.MetadataClientAPIVersionKey, "3.7"}, moves: true},
		"the next login may fail":          {metadata: []string{rpctypes.MetadataClientAPIVersionKey, "3.7", rpctypes.TokenFieldNameGRPC, "t"}},
		"the client would repeat an event": {metadata: []string{rpctypes.MetadataClientAPIVersionKey, "3.4"}},
		"the client is still resuming":     {metadata: []string{rpctypes.MetadataClientAPIVersionKey, "3.7"}, creates: true},
	} {
		inBubble(t, 1, func(t *testing.T, cluster *testCluster) {
			watch := openWatch(t, metadata.AppendToOutgoingContext(testContext(t), c.metadata...), cluster.gateway(t, ageing).conn(t), 0)
			for end := time.Now().Add(2 * connectionAge); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
				if c.creates {
					addWatcher(t, watch, "k", 0)
				}
			}
			if moved := endsWithin(watch, time.Millisecond); moved != c.moves {
				t.Errorf("%s: moved is %t", name, moved)
			}
		})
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
