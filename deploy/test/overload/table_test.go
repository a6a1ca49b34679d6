package overload

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// table returns the rows. The numbers are those for a member. Most samples use a gateway, which has the same guards and
// needs fewer calls. Those that fill the memory of a store or a log use a member.
func table() []row {
	unreadRanges := unread(2000, 20, get.with(listAll))
	largePuts := finite(1000, putOf(1e6))
	gzipPuts := put.with(&pb.PutRequest{Key: []byte("upload"), Value: make([]byte, 1e6)})
	gzipPuts.gzip = true
	smallGzipPut := smallPut
	smallGzipPut.gzip = true
	smallPuts := finite(60_000, smallPut)
	manyWatchers := idleWatchers(900, 3000)
	manyWatchers.frozen = true // on a busy machine, some of these clients read less than 16 KiB in 5 s
	one := func(l load) []load { return []load{l} }
	return []row{
		{name: "stalled-history-small", sample: "member/grpc-conns", loads: one(stalledInHistory(8000, 400, 101))},
		{name: "stalled-history-large", sample: "member/grpc-streams", loads: one(stalledInHistory(24, 256<<10, 101))},
		{name: "stalled-history-burst", sample: "gateway/grpc-proxy", loads: one(stalledInHistory(24, 256<<10, 1))},
		{name: "stalled-live", sample: "member/grpc-conns", loads: one(stalledUnderWrites())},
		{name: "stalled-large-revision", sample: "member/json-streams", loads: one(stalledInLargeRevision())},
		{name: "watch-streams", sample: "member/json-sockets", loads: one(idleWatchers(50_000, 1))},
		{name: "watchers", sample: "gateway/grpc-conns", loads: one(idleWatchers(40, 40_000))},
		{name: "watchers-on-many-streams", sample: "gateway/grpc-streams", loads: one(manyWatchers)},
		{name: "unread-replies", sample: "gateway/grpc-proxy", loads: []load{
			unread(900, 0, watch.with(slices.Repeat([]proto.Message{create([]byte("idle"), 0)}, 5000)...)),
		}},
		{name: "unread-keep-alives", sample: "gateway/json-conns", loads: []load{
			unread(900, 0, keepAlive.with(slices.Repeat([]proto.Message{&pb.LeaseKeepAliveRequest{ID: 1}}, 10_000)...)),
		}},
		{name: "keep-alive-streams", sample: "gateway/grpc-streams", loads: one(keepAliveStreams())},

		{name: "put-1MB", sample: "gateway/json-sockets", loads: one(largePuts)},
		{name: "put-100KB", sample: "full-member/grpc-conns", loads: one(finite(10_000, putOf(100e3)))},
		{name: "put-8KB", sample: "full-member/json-conns", loads: one(finite(50_000, putOf(8e3)))},
		{name: "put-gzip", sample: "gateway/grpc-conns", loads: one(finite(1000, gzipPuts)), only: "grpc"},
		{name: "txn", sample: "full-gateway/json-conns", loads: one(finite(10_000, txnOfSmallPuts()))},

		{name: "outage-puts", sample: "member/grpc-conns", outage: true, loads: one(smallPuts)},
		{name: "outage-gets", sample: "gateway/grpc-streams", outage: true, loads: one(finite(60_000, smallGet))},
		{name: "outage-uploads", sample: "member/grpc-proxy", outage: true, loads: one(largePuts)},
		{name: "outage-leases", sample: "member/json-conns", outage: true, loads: []load{
			finite(60_000, leaseGrant.with(&pb.LeaseGrantRequest{TTL: 600})),
			finite(60_000, timeToLive.with(&pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})),
			finite(60_000, keepAlive.with(&pb.LeaseKeepAliveRequest{ID: 1})),
			finite(60_000, memberList.with(&pb.MemberListRequest{Linearizable: true})),
		}},

		{name: "locks", sample: "gateway/json-streams", loads: one(contenders(30_000, lockRequest))},
		{name: "campaigns", sample: "gateway/json-sockets", loads: one(contenders(30_000, campaignRequest))},
		{name: "observers", sample: "gateway/grpc-conns", loads: one(observers())},
		{name: "logins", sample: "gateway/grpc-streams", loads: one(logins())},

		{name: "unread-ranges", sample: "gateway/grpc-proxy", loads: one(unreadRanges)},
		{name: "unread-prev-kv", sample: "gateway/json-conns", loads: one(unreadPreviousValues())},
		{name: "unread-range-streams", sample: "member/grpc-proxy", loads: one(unread(2000, 80, rangeStream.with(listAll))), only: "grpc"},
		{name: "unread-snapshots", sample: "gateway/json-sockets", loads: one(unread(1000, 80, snapshot.with(&pb.SnapshotRequest{})))},

		{name: "compactions", sample: "full-member/grpc-conns", loads: one(physicalCompactions())},
		{name: "hashes", sample: "full-member/json-conns", loads: one(hashes())},

		{name: "console-events", sample: "gateway/json-conns", loads: one(consoleEvents()), only: "json-conns"},
		{name: "console-values", sample: "full-gateway/json-conns", only: "json-conns", loads: []load{
			consoleValues(http.MethodGet, "value?key=upload"),
		}},
		{name: "console-conflicts", sample: "member/json-conns", only: "json-conns", loads: []load{
			consoleValues(http.MethodDelete, "key?key=upload&revision=1"),
		}},
		{name: "console-puts", sample: "gateway/json-conns", loads: one(consolePuts()), only: "json-conns"},

		// Each load of a row has an equal share of its calls.
		{name: "mixed", sample: "member/grpc-proxy", loads: []load{
			stalledInHistory(24, 256<<10, 41), largePuts, unreadRanges, idleWatchers(50_000, 1), contenders(30_000, lockRequest),
		}},
		{name: "watchers-at-a-full-server", sample: "gateway/grpc-streams", only: "grpc-streams", loads: []load{
			gradual(idleWatchers(20_000, 1), 0), gradual(stalledInHistory(24, 256<<10, 1), 20*time.Second),
		}},
		{name: "put-small-gzip", sample: "gateway/grpc-streams", loads: one(finite(60_000, smallGzipPut)), only: "grpc"},

		{name: "list-beyond-the-container", sample: "member/json-sockets", oversized: true, loads: []load{
			reads(3, largeValues(110), get.with(listAll)),
		}},
		{name: "txn-beyond-the-container", sample: "gateway/grpc-conns", loads: one(reads(3, largeValues(90), inTxn(listAll))), oversized: true},
		{name: "sort-beyond-the-container", sample: "gateway/grpc-streams", oversized: true, loads: []load{
			reads(3, largeValues(110), get.with(namesByValue)),
		}},
		{name: "list-of-a-million", sample: "member/json-conns", oversized: true, only: "json", loads: []load{
			reads(3, millionKeys, get.with(listAll)),
		}},
		{name: "sort-of-a-million", sample: "gateway/json-conns", loads: one(reads(3, millionKeys, inTxn(newest(0)))), oversized: true},
		{name: "delete-with-prev-kv", sample: "member/json-sockets", oversized: true, only: "json", loads: []load{
			reads(3, smallValues(700_000), deleteAll),
		}},
		{name: "write-with-a-large-response", sample: "gateway/json-sockets", oversized: true, loads: []load{
			reads(3, func(r *run) { r.fillData(470) }, putAndList),
		}},
		{name: "gomemlimit", sample: "member/grpc-streams", env: "GOMEMLIMIT=256MiB", only: "grpc-streams", loads: []load{
			gradual(idleWatchers(20_000, 1), 0), gradual(repeated(20, 20, 50, get.with(listAll)), 10*time.Second),
		}},
	}
}

type row struct {
	name   string
	sample string // the TARGET/SHAPE in which the row runs without the group large
	loads  []load
	outage bool   // two of three members are frozen while the loads arrive
	only   string // a part of the names of the shapes that the row supports
	// ordinary is true if the server must refuse and disconnect nobody. Each client then has its own connection, or the proxy's.
	ordinary bool
	// oversized is true if the server may refuse a response as too large.
	oversized bool
	env       string // a variable for all processes
}

// load is many concurrent calls of one kind.
type load struct {
	calls int
	// The calls on every finishEvery-th connection must finish. The test then cancels the others. 0 cancels all calls.
	finishEvery int
	frozen      bool // the clients stop reading, so the server may disconnect them
	prepare     func(*run) action
}

// action makes one call of a load.
type action func(*caller) error

type caller struct {
	*run
	client
	ctx   context.Context // ends with the load
	index int
	thaw  <-chan struct{} // closed when frozen clients read again; nil unless the call must finish
}

// freeze waits until the client may read again.
func (c *caller) freeze() error {
	select {
	case <-c.thaw:
	case <-c.ctx.Done():
	}
	return c.ctx.Err()
}

func (c *caller) call(req request) error { return call(c.ctx, c.client, req, nil) }

// listen opens a stream and reads it until it fails.
func (c *caller) listen(req request) error {
	receive, err := c.open(c.ctx, req)
	for err == nil {
		c.progress.Add(1)
		err = receive(nil)
	}
	return err
}

var (
	get          = method{name: pb.KV_Range_FullMethodName, route: "/v3/kv/range"}
	rangeStream  = method{name: pb.KV_RangeStream_FullMethodName, stream: true}
	put          = method{name: pb.KV_Put_FullMethodName, route: "/v3/kv/put"}
	txn          = method{name: pb.KV_Txn_FullMethodName, route: "/v3/kv/txn"}
	compact      = method{name: pb.KV_Compact_FullMethodName, route: "/v3/kv/compaction"}
	watch        = method{name: pb.Watch_Watch_FullMethodName, route: "/v3/watch", stream: true, duplex: true}
	leaseGrant   = method{name: pb.Lease_LeaseGrant_FullMethodName, route: "/v3/lease/grant"}
	timeToLive   = method{name: pb.Lease_LeaseTimeToLive_FullMethodName, route: "/v3/lease/timetolive"}
	keepAlive    = method{name: pb.Lease_LeaseKeepAlive_FullMethodName, route: "/v3/lease/keepalive", stream: true, duplex: true}
	memberList   = method{name: pb.Cluster_MemberList_FullMethodName, route: "/v3/cluster/member/list"}
	hashKV       = method{name: pb.Maintenance_HashKV_FullMethodName, route: "/v3/maintenance/hashkv"}
	snapshot     = method{name: pb.Maintenance_Snapshot_FullMethodName, route: "/v3/maintenance/snapshot", stream: true}
	authenticate = method{name: pb.Auth_Authenticate_FullMethodName, route: "/v3/auth/authenticate"}
	lock         = method{name: v3lockpb.Lock_Lock_FullMethodName, route: "/v3/lock/lock"}
	campaign     = method{name: v3electionpb.Election_Campaign_FullMethodName, route: "/v3/election/campaign"}
	observe      = method{name: v3electionpb.Election_Observe_FullMethodName, route: "/v3/election/observe", stream: true}

	smallPut = put.with(&pb.PutRequest{Key: []byte("small"), Value: []byte("value")})
	smallGet = get.with(&pb.RangeRequest{Key: []byte("small")})
	listAll  = &pb.RangeRequest{Key: []byte("data/"), RangeEnd: []byte("data0")}
)

// finite is copies of a request, which must all finish.
func finite(calls int, req request) load {
	return load{calls: calls, finishEvery: 1, prepare: func(*run) action {
		return func(c *caller) error { return c.call(req) }
	}}
}

// gradual starts the calls of a load one after another, the first after a delay.
func gradual(l load, delay time.Duration) load {
	prepare := l.prepare
	l.prepare = func(r *run) action {
		act := prepare(r)
		return func(c *caller) error {
			pause(c.ctx, delay+time.Duration(c.index)*time.Millisecond)
			return act(c)
		}
	}
	return l
}

func putOf(size int) request {
	return put.with(&pb.PutRequest{Key: []byte("upload"), Value: value(size)})
}

func txnOfSmallPuts() request {
	var req pb.TxnRequest
	for i := range 128 {
		// The comparisons fail, so the cluster decodes and logs the puts, but does not have to store millions of versions.
		req.Compare = append(req.Compare, &pb.Compare{Key: name("txn", i), Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}})
		op := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: name("txn", i), Value: value(32)}}
		req.Success = append(req.Success, &pb.RequestOp{Request: op})
	}
	return txn.with(&req)
}

func keepAliveStreams() load {
	return load{calls: 60_000, prepare: func(r *run) action {
		r.grantLeases(1)
		req := keepAlive.with(&pb.LeaseKeepAliveRequest{ID: 1})
		if r.shape.json { // the stream ends with the body of its request
			return func(c *caller) error { return c.call(req) }
		}
		return func(c *caller) error { return c.listen(req) }
	}}
}

// contenders is calls with a lease each, which wait for 50 locks or elections that nobody releases.
func contenders(calls int, newRequest func(name []byte, lease int64) request) load {
	return load{calls: calls, prepare: func(r *run) action {
		r.grantLeases(calls * r.target.percent / 100 / len(r.row.loads))
		return func(c *caller) error { return c.call(newRequest(name("contended", c.index%50), int64(c.index+1))) }
	}}
}

func lockRequest(name []byte, lease int64) request {
	return lock.with(&v3lockpb.LockRequest{Name: name, Lease: lease})
}

func campaignRequest(name []byte, lease int64) request {
	return campaign.with(&v3electionpb.CampaignRequest{Name: name, Lease: lease, Value: value(100)})
}

func observers() load {
	return load{calls: 40_000, prepare: func(r *run) action {
		r.grantLeases(1)
		check(r.t, call(r.ctx, r.admin, campaignRequest([]byte("observed"), 1), nil))
		req := observe.with(&v3electionpb.LeaderRequest{Name: []byte("observed")})
		return func(c *caller) error { return c.listen(req) }
	}}
}

// logins enables auth. The bystanders use a token from before the load.
func logins() load {
	return load{calls: 50_000, prepare: func(r *run) action {
		login := authenticate.with(&pb.AuthenticateRequest{Name: "root", Password: "secret"})
		var response pb.AuthenticateResponse
		for _, req := range []request{
			method{name: pb.Auth_UserAdd_FullMethodName}.with(&pb.AuthUserAddRequest{Name: "root", Password: "secret"}),
			method{name: pb.Auth_UserGrantRole_FullMethodName}.with(&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}),
			method{name: pb.Auth_AuthEnable_FullMethodName}.with(&pb.AuthEnableRequest{}),
			login,
		} {
			check(r.t, call(r.ctx, r.admin, req, &response))
		}
		r.ctx = metadata.AppendToOutgoingContext(r.ctx, rpctypes.TokenFieldNameGRPC, response.Token)
		return func(c *caller) error { return c.call(login) }
	}}
}

// unread is calls whose clients never read the response. The store has the given number of keys of 100 KB.
func unread(calls, keys int, req request) load {
	return load{calls: calls, frozen: true, prepare: func(r *run) action {
		r.fillData(keys)
		return func(c *caller) error {
			_, err := c.open(c.ctx, req)
			if err != nil {
				return err
			}
			return c.freeze()
		}
	}}
}

// unreadPreviousValues is small puts that each return a value of 1 MB.
func unreadPreviousValues() load {
	l := unread(2000, 0, put.with(&pb.PutRequest{Key: []byte("upload"), IgnoreValue: true, PrevKv: true}))
	prepare := l.prepare
	l.prepare = func(r *run) action {
		check(r.t, call(r.ctx, r.admin, putOf(1e6), nil))
		return prepare(r)
	}
	return l
}

// physicalCompactions is calls that each compact at a revision of their own, and wait for the purge.
func physicalCompactions() load {
	const calls = 40_000
	return load{calls: calls, prepare: func(r *run) action {
		r.fill(calls*r.target.percent/100, 0, func(int) request { return smallPut })
		return func(c *caller) error {
			err := c.call(compact.with(&pb.CompactionRequest{Revision: int64(c.index + 1), Physical: true}))
			if errors.Is(err, rpctypes.ErrGRPCCompacted) { // a later revision came first
				return nil
			}
			return err
		}
	}}
}

func hashes() load {
	return load{calls: 40_000, prepare: func(r *run) action {
		const versions = 2000
		req := putOf(8e3)
		r.fill(versions, 8e3, func(int) request { return req })
		return func(c *caller) error {
			return c.call(hashKV.with(&pb.HashKVRequest{Revision: int64(versions - c.index%(versions/2))}))
		}
	}}
}

// fill makes n requests with values of the given size, few enough at a time that the server has room for them.
func (r *run) fill(n, size int, newRequest func(i int) request) {
	group, ctx := errgroup.WithContext(r.ctx)
	group.SetLimit(1 + 1e6/(size+8e3))
	for i := range n {
		group.Go(func() error { return call(ctx, r.admin, newRequest(i), nil) })
	}
	check(r.t, group.Wait())
}

// fillData writes keys of 100 KB below data/.
func (r *run) fillData(keys int) {
	r.fill(keys, 100e3, func(i int) request { return put.with(&pb.PutRequest{Key: name("data", i), Value: value(100e3)}) })
}

// grantLeases grants the leases with the IDs 1 to n.
func (r *run) grantLeases(n int) {
	r.fill(n, 0, func(i int) request { return leaseGrant.with(&pb.LeaseGrantRequest{ID: int64(i + 1), TTL: 3600}) })
}

func (r *run) revision() int64 {
	var response pb.RangeResponse
	check(r.t, call(r.ctx, r.admin, smallGet, &response))
	return response.Header.Revision
}

func name(prefix string, i int) []byte { return fmt.Appendf(nil, "%s/%d", prefix, i) }

// value returns bytes that do not compress.
func value(size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return data
}
