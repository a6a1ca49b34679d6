package daemons

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// laggard is the member of the gateway in the tests of this file.
	laggard = 2
	// shortTimeout is that gateway's request timeout. The retries of waiting calls make simulated time expensive.
	shortTimeout = 2 * time.Second
	// slowStore is how long a slow store takes to respond.
	slowStore = 4 * shortTimeout
	// endsWithin is how long a client waits.
	endsWithin = 15 * shortTimeout
)

// requestBodies has the requests of the methods that would refuse an empty one before any wait. The key is "a".
var requestBodies = map[protoreflect.Name][]string{
	"Range":               {`{"key":"YQ=="}`, `{"key":"YQ==","range_end":"eg==","serializable":true}`},
	"RangeStream":         {`{"key":"YQ=="}`, `{"key":"YQ==","range_end":"eg==","serializable":true}`},
	"Put":                 {`{"key":"YQ=="}`},
	"DeleteRange":         {`{"key":"YQ=="}`},
	"Txn":                 {`{"success":[{"request_put":{"key":"YQ=="}}]}`, `{"success":[{"request_range":{"key":"YQ=="}}]}`},
	"Compact":             {`{"revision":2,"physical":true}`},
	"Watch":               {`{"create_request":{"key":"YQ=="}}`, `{"create_request":{"key":"YQ==","start_revision":2}}`},
	"LeaseKeepAlive":      {`{"ID":1}`},
	"LeaseTimeToLive":     {`{"ID":1}`, `{"ID":1,"keys":true}`},
	"MemberAdd":           {`{"peerURLs":["http://127.0.0.1:1"]}`},
	"MemberUpdate":        {`{"peerURLs":["http://127.0.0.1:1"]}`},
	"MemberList":          {`{}`, `{"linearizable":true}`},
	"Alarm":               {`{}`, `{"action":"DEACTIVATE","alarm":"NOSPACE"}`},
	"Downgrade":           {`{"version":"3.6"}`},
	"Authenticate":        {`{"name":"root","password":"root"}`},
	"UserAdd":             {`{"name":"bob","options":{"no_password":true}}`},
	"RoleAdd":             {`{"name":"bob"}`},
	"RoleGrantPermission": {`{"name":"bob","perm":{"key":"YQ=="}}`},
	"Lock":                {`{"name":"bA==","lease":1}`},
	"Unlock":              {`{"key":"bA=="}`},
	"Campaign":            {`{"name":"ZQ==","lease":1}`},
	"Proclaim":            {`{"leader":{"name":"ZQ==","key":"ZQ==","lease":1}}`},
	"Resign":              {`{"leader":{"name":"ZQ==","key":"ZQ==","lease":1}}`},
	"Leader":              {`{"name":"bw=="}`},
	"Observe":             {`{"name":"bw=="}`},
}

// etcdMethods returns all methods of etcd's API.
func etcdMethods(t *testing.T) (all []protoreflect.MethodDescriptor) {
	for _, name := range []protoreflect.FullName{
		"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Lease", "etcdserverpb.Cluster", "etcdserverpb.Maintenance",
		"etcdserverpb.Auth", "v3lockpb.Lock", "v3electionpb.Election",
	} {
		service, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		check(t, err)
		methods := service.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			all = append(all, methods.Get(i))
		}
	}
	return all
}

// callGRPC sends one request, and waits for the first response.
func callGRPC(ctx context.Context, conn *grpc.ClientConn, m protoreflect.MethodDescriptor, body string) error {
	request := dynamicpb.NewMessage(m.Input())
	err := protojson.Unmarshal([]byte(body), request)
	if err != nil {
		return status.Error(codes.Unimplemented, err.Error())
	}
	desc := &grpc.StreamDesc{ClientStreams: m.IsStreamingClient(), ServerStreams: m.IsStreamingServer()}
	stream, err := conn.NewStream(ctx, desc, fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()))
	if err != nil {
		return err
	}
	_ = stream.SendMsg(request) // RecvMsg returns the error
	return stream.RecvMsg(dynamicpb.NewMessage(m.Output()))
}

// jsonPath returns the HTTP route of a method, or "" if it has none.
func jsonPath(m protoreflect.MethodDescriptor) (path string) {
	m.Options().ProtoReflect().Range(func(option protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if option.FullName() == "google.api.http" {
			path = value.Message().Get(option.Message().Fields().ByName("post")).String()
		}
		return true
	})
	return path
}

// callJSON posts one request, and waits for the first byte of the response's body.
func callJSON(ctx context.Context, g *gateway, path, body, token string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://gateway"+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	// Go 1.27 would otherwise drain the body for a while. That time never passes while Observe watches; see neverDone.
	request.Close = true
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return g.dial(ctx, addr) }}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return errorOf(response.Body.Read(make([]byte, 1)))
}

// storesOf returns the pattern of all calls at the stores of some members.
func storesOf(members ...int) string {
	var patterns []string
	for _, i := range members {
		patterns = append(patterns, storeAddress(i), address(i)+"/"+string(storepb.File_storepb_store_proto.Package()))
	}
	return strings.Join(patterns, "|")
}

// outage is a state of a cluster that does not end.
type outage struct {
	// lag matches the calls that fail already before the last writes.
	lag string
	// blocked matches the calls that fail after these writes.
	blocked string
	// majorityStops leaves only the laggard running.
	majorityStops bool
}

var (
	laggardsPeers   = address(laggard) + "/" + peerpb.Peer_ServiceDesc.ServiceName
	laggardsEntries = address(laggard) + consensuspb.Consensus_Deliver_FullMethodName

	outages = map[string]outage{
		"the member lags and is then cut off":   {lag: laggardsPeers, majorityStops: true},
		"the store lags and is then cut off":    {lag: laggardsEntries, majorityStops: true},
		"the member lags and other stores stop": {lag: laggardsPeers, blocked: storesOf(0, 1)},
		"the store lags and other stores stop":  {lag: laggardsEntries, blocked: storesOf(0, 1)},
		"the member's store stops":              {blocked: storesOf(laggard)},
		"all stores stop":                       {blocked: storesOf(0, 1, 2)},
		"the majority stops":                    {majorityStops: true},
		"the members cannot elect a leader":     {blocked: peerpb.Peer_ServiceDesc.ServiceName},
		"the leader gives no read index":        {blocked: "ReadIndex"},
	}
)

// begin makes the laggard lag, calls write, and then completes the outage.
func (o outage) begin(c *testCluster, write func()) {
	time.Sleep(time.Second) // all stores catch up
	if o.lag != "" {
		c.calls.block(o.lag, errBlocked)
	}
	write()
	if o.blocked != "" {
		c.calls.block(strings.TrimPrefix(o.lag+"|"+o.blocked, "|"), errBlocked)
	}
	if o.majorityStops {
		c.members[0].stop()
		c.members[1].stop()
	}
}

// atLaggard binds a gateway to the laggard. In a compact cluster, the gateway is part of that member.
func (c *testCluster) atLaggard(config *gatewayd.Config) {
	config.Consensus = []string{address(laggard)}
	config.Member = fmt.Sprint("m", laggard)
	config.RequestTimeout = shortTimeout
	if c.compact {
		config.Member = gatewayd.LocalMember
		config.LocalConsensus = address(laggard)
	}
}

// inEachOutage runs a test for each outage, with compact members and with separate daemons. It does not begin the outage.
func inEachOutage(t *testing.T, test func(*testing.T, *testCluster, outage)) {
	for name, o := range outages {
		for _, compact := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, compact %t", name, compact), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { test(t, (&testCluster{bubble: true, compact: compact}).start(t, 3), o) })
			})
		}
	}
}

// callEverything makes all calls at once, in gRPC and JSON. Each call must respond or fail before its client gives up.
func callEverything(t *testing.T, g *gateway, token string) {
	conn := g.conn(t)
	var calls sync.WaitGroup
	start := func(name string, call func(context.Context) error) {
		calls.Go(func() {
			ctx, cancel := context.WithCancel(t.Context()) // the gateway sees no deadline
			defer cancel()
			limit := time.AfterFunc(endsWithin, cancel)
			err := call(ctx)
			if !limit.Stop() || status.Code(err) == codes.Unimplemented {
				t.Errorf("%s: got %v, want a response or an error from the gateway", name, err)
			}
		})
	}
	for _, m := range etcdMethods(t) {
		bodies := requestBodies[m.Name()]
		if bodies == nil {
			bodies = []string{`{}`}
		}
		for _, body := range bodies {
			start(fmt.Sprint(m.Name(), body), func(ctx context.Context) error { return callGRPC(withToken(ctx, token), conn, m, body) })
			path := jsonPath(m)
			if path != "" {
				start(path+body, func(ctx context.Context) error { return callJSON(ctx, g, path, body, token) })
			} else if m.Name() != "RangeStream" {
				t.Errorf("%s has no route", m.Name())
			}
		}
	}
	calls.Wait()
}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// putCandidate makes a write that also gives the election "o" a leader, so that Observe has a response.
func putCandidate(t *testing.T, g *gateway, token string) {
	kv := etcdserverpb.NewKVClient(g.conn(t))
	check(t, errorOf(kv.Put(withToken(t.Context(), token), &etcdserverpb.PutRequest{Key: []byte("o/1")})))
}

func TestEveryCallEndsDuringAnOutage(t *testing.T) {
	for _, withAuth := range []bool{false, true} {
		t.Run(fmt.Sprint("auth ", withAuth), func(t *testing.T) {
			if withAuth {
				tier.Slow.Require(t)
			}
			inEachOutage(t, func(t *testing.T, c *testCluster, o outage) {
				g := c.gateway(t, c.atLaggard)
				var token string
				if withAuth {
					token = enableAuth(t, g.client(t))["root"]
				}
				o.begin(c, func() { putCandidate(t, g, token) })
				callEverything(t, g, token)
			})
		})
	}
}

// The gateway has its change feed before the outage, but not its first revision.
func TestEveryCallEndsAtANewGatewayDuringAnOutage(t *testing.T) {
	inEachOutage(t, func(t *testing.T, c *testCluster, o outage) {
		old := c.gateway(t, nil)
		c.calls.block("ReadIndex", errBlocked)
		g := c.startGateway(t, func(config *gatewayd.Config) {
			c.atLaggard(config)
			config.Name = "gateway-2"
		})
		g.calls.block("ReadIndex", errBlocked)
		synctest.Wait()
		c.calls.unblock()
		o.begin(c, func() { putCandidate(t, old, "") })
		g.calls.unblock()
		callEverything(t, g, "")
	})
}

// The outage begins after the compaction is committed, and before the gateway asks a store for its end.
func TestPhysicalCompactionWaitsOnlyForAStoreThatCanFinishIt(t *testing.T) {
	inEachOutage(t, func(t *testing.T, c *testCluster, o outage) {
		c.linkDelay = slowStore
		c.delayed = storepb.Store_WaitCompacted_FullMethodName
		g := c.gateway(t, c.atLaggard)
		putCandidate(t, g, "")
		kv := etcdserverpb.NewKVClient(g.conn(t))
		compacted := make(chan error)
		o.begin(c, func() {
			go func() {
				compacted <- errorOf(kv.Compact(within(t, endsWithin), &etcdserverpb.CompactionRequest{Revision: 2, Physical: true}))
			}()
			time.Sleep(shortTimeout)
		})
		var want error
		if o.lag != "" || o.blocked == storesOf(0, 1, 2) {
			want = rpctypes.ErrGRPCTimeout
		}
		err := <-compacted
		if !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	})
}

// As in etcd, a member without a quorum serves a snapshot, however slowly. With a leader, only a store with every
// acknowledged write serves one.
func TestSlowSnapshotDuringAnOutage(t *testing.T) {
	inEachOutage(t, func(t *testing.T, c *testCluster, o outage) {
		c.linkDelay = slowStore
		c.delayed = storepb.Store_Snapshot_FullMethodName
		g := c.gateway(t, c.atLaggard)
		o.begin(c, func() { putCandidate(t, g, "") })
		time.Sleep(5 * time.Second) // a leader without a quorum steps down
		stream, err := etcdserverpb.NewMaintenanceClient(g.conn(t)).Snapshot(within(t, endsWithin), &etcdserverpb.SnapshotRequest{})
		for err == nil {
			_, err = stream.Recv()
		}
		want := io.EOF
		switch o.blocked {
		case storesOf(0, 1), "ReadIndex":
			want = rpctypes.ErrGRPCTimeout
		case storesOf(0, 1, 2):
			want = status.Errorf(codes.FailedPrecondition, "")
		}
		if status.Code(err) != status.Code(want) || errors.Is(err, io.EOF) != errors.Is(want, io.EOF) {
			t.Errorf("got %v, want %v", err, want)
		}
	})
}

// An operator who rescues data chooses the member by its endpoint, even if other stores have more.
func TestSnapshotWithoutALeaderUsesAnotherStoreOnlyIfTheMemberIsDown(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *testCluster) {
		g := c.gateway(t, c.atLaggard)
		outage{lag: laggardsEntries, blocked: peerpb.Peer_ServiceDesc.ServiceName}.begin(c, func() { putCandidate(t, g, "") })
		hasPut := func() bool {
			time.Sleep(5 * time.Second) // a leader without a quorum steps down, and the gateway notices a stop
			stream, err := etcdserverpb.NewMaintenanceClient(g.conn(t)).Snapshot(within(t, endsWithin), &etcdserverpb.SnapshotRequest{})
			check(t, err)
			var file strings.Builder
			for chunk, err := stream.Recv(); !errors.Is(err, io.EOF); chunk, err = stream.Recv() {
				check(t, err)
				file.Write(chunk.Blob)
			}
			return strings.Contains(file.String(), "o/1")
		}
		if hasPut() {
			t.Error("the snapshot comes from another member")
		}
		c.members[laggard].stop()
		if !hasPut() {
			t.Error("the snapshot of another member lacks the put")
		}
	})
}
