package daemons

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
)

// requestWatchers asks for watchers of the key "k" without a start revision, and does not wait for a response. It returns
// one function for each watcher, which returns the value of an event.
type requestWatchers func(ctx context.Context, t *testing.T, g *gateway, token string) []func() string

// requestGRPCWatchers sends two create requests on one stream.
func requestGRPCWatchers(ctx context.Context, t *testing.T, g *gateway, _ string) []func() string {
	stream, err := etcdserverpb.NewWatchClient(g.conn(t)).Watch(ctx)
	check(t, err)
	create := &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{Key: []byte("k")}}
	for range 2 {
		check(t, stream.Send(&etcdserverpb.WatchRequest{RequestUnion: create}))
	}
	next := func() string {
		for {
			response, err := stream.Recv()
			check(t, err)
			if response.Canceled {
				t.Fatalf("the watcher was canceled: %s", response.CancelReason)
			}
			if len(response.Events) > 0 {
				return string(response.Events[0].Kv.Value)
			}
		}
	}
	return []func() string{next, next}
}

func requestJSONWatcher(ctx context.Context, t *testing.T, g *gateway, token string) []func() string {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://gateway/v3/watch", strings.NewReader(`{"create_request":{"key":"aw=="}}`))
	check(t, err)
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return g.dial(ctx, addr) }}
	first := make(chan string, 1)
	go func() {
		response, err := transport.RoundTrip(request)
		if err != nil {
			first <- err.Error()
			return
		}
		defer response.Body.Close()
		var message struct {
			Result struct {
				Events []struct{ Kv struct{ Value []byte } }
			}
		}
		for lines := json.NewDecoder(response.Body); len(message.Result.Events) == 0; {
			err = lines.Decode(&message)
			if err != nil {
				first <- err.Error()
				return
			}
		}
		first <- string(message.Result.Events[0].Kv.Value)
	}()
	return []func() string{func() string { return <-first }}
}

func TestWatcherAtANewGatewayGetsOnlyLaterWrites(t *testing.T) {
	skipIfShort(t)
	for name, request := range map[string]requestWatchers{"gRPC": requestGRPCWatchers, "JSON": requestJSONWatcher} {
		for _, withAuth := range []bool{false, true} {
			for _, compact := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, auth %t, compact %t", name, withAuth, compact), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { watchDuringReplay(t, request, withAuth, compact) })
				})
			}
		}
	}
}

// watchDuringReplay starts a gateway while the store has not applied a committed put. A client sends create requests
// and a put long before the store catches up.
func watchDuringReplay(t *testing.T, request requestWatchers, withAuth, compact bool) {
	const replay = 20 * time.Second // simulated
	c := &testCluster{bubble: true, compact: compact}
	c.stallStores(t)() // opens the store's stream so that it can be stalled later
	c.start(t, 1)
	old := c.gateway(t, nil)
	ctx := testContext(t)
	var token string
	if withAuth {
		token = enableAuth(t, old.client(t))["root"]
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	put := func(g *gateway, value string) error {
		return errorOf(etcdserverpb.NewKVClient(g.conn(t)).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k"), Value: []byte(value)}))
	}
	endReplay := c.stallStores(t)
	_ = put(old, "old") // the put is committed, and times out
	old.stop()

	g := c.startGateway(t, func(c *gatewayd.Config) {
		c.RequestTimeout = 2 * replay
		if compact {
			c.Member = gatewayd.LocalMember
			c.LocalConsensus = address(0)
		}
	})
	g.calls.block("ReadIndex", errBlocked) // for a second after the replay, only writes could succeed
	time.AfterFunc(replay, endReplay)
	time.AfterFunc(replay+time.Second, g.calls.unblock)
	watchers := request(ctx, t, g, token)
	g.calls.observe(func(message any) {
		if _, ok := message.(*consensuspb.ProposeRequest); ok {
			time.Sleep(time.Millisecond) // a commit takes longer than reading a request
		}
	})
	check(t, put(g, "new"))
	for _, next := range watchers {
		got := next()
		if got != "new" {
			t.Errorf("the first event has the value %q, want the put behind the create request", got)
		}
	}
}

func TestNewWatcherOutwaitsAReplayOfManyRequestTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{bubble: true}
		c.stallStores(t)() // opens the store's stream so that it can be stalled later
		c.start(t, 1)
		old := c.gateway(t, nil)
		ctx := testContext(t)
		put := func(value string) error {
			return errorOf(etcdserverpb.NewKVClient(old.conn(t)).Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k"), Value: []byte(value)}))
		}
		check(t, put("first")) // opens the session
		endReplay := c.stallStores(t)
		_ = put("old") // the put is committed, and times out
		g := c.startGateway(t, func(c *gatewayd.Config) {
			c.Name = "gateway-2"
			c.RequestTimeout = shortTimeout
		})
		time.AfterFunc(slowStore, endReplay)
		watch := openWatch(t, ctx, g.conn(t), 0)
		_ = put("new") // the event shows the result
		response, err := watch.Recv()
		check(t, err)
		got := string(response.Events[0].Kv.Value)
		if got != "new" {
			t.Errorf("the first event has the value %q, which was committed before the gateway's start", got)
		}
	})
}

func TestNewGatewayWithoutAQuorumCreatesWatchers(t *testing.T) {
	for name, test := range map[string]struct {
		loseQuorum func(*testCluster, *gateway)
		limit      time.Duration // simulated
	}{
		"the gateway reaches no member": {func(_ *testCluster, g *gateway) { g.calls.block("/", errBlocked) }, 3 * time.Second},
		"the majority stops": {func(c *testCluster, _ *gateway) {
			c.members[1].stop()
			c.members[2].stop()
		}, 10 * time.Second},
		"the members cannot elect a leader": {func(c *testCluster, _ *gateway) {
			c.calls.block(peerpb.Peer_ServiceDesc.ServiceName, errBlocked)
		}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, c *testCluster) {
				c.calls.block("ReadIndex", errBlocked)
				g := c.startGateway(t, nil)
				time.Sleep(time.Second) // the gateway finds the leader, but gets no read index
				g.calls.block("ReadIndex", errBlocked)
				test.loseQuorum(c, g)
				openWatch(t, within(t, test.limit), g.conn(t), 0)
			})
		})
	}
}
