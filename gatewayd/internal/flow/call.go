package flow

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/admission"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/services/dial"
	"github.com/quartet-kv/quartet/services/errs"
)

// Estimates of memory, in bytes.
const (
	// callBytes covers a waiting call with its goroutine, and a request of up to includedRequestBytes. Once the handler has
	// returned, it covers a response that is too small for Unsent.
	callBytes            = 16 << 10
	includedRequestBytes = 1 << 10
	// streamBytes covers the two goroutines of a watch or keep-alive stream, its first watchers, and a backlog of up to
	// backlogStepBytes.
	streamBytes          = 32 << 10
	includedWatcherBytes = 4 << 10
	// clientBytes covers a lock or an election, which has its own etcd client with a watch and a keep-alive stream.
	clientBytes = 160 << 10
	// jsonBytes and relayBytes are added for a call that passes through the HTTP server.
	jsonBytes  = 32 << 10
	relayBytes = 64 << 10
	// opBytes covers a decoded operation of a transaction without its key and value.
	opBytes = 256
	// snapshotBytes covers what a store sends ahead of the client of a snapshot.
	snapshotBytes = dial.StreamWindowBytes + 1<<20
	// reservedBytesMax is the size up to which a call may use the reserve, and reservedRequestBytesMax that of its request.
	reservedBytesMax        = 128 << 10
	reservedRequestBytesMax = 16 << 10
)

// method describes how the calls of a method use memory.
type method struct {
	kind  kind
	bytes int64
	// manyRequests is true for a stream on which the client may send at any time, or never.
	manyRequests bool
	// election is true if the responses come from an etcd client of the gateway.
	election bool
	// essential is true if the call may use the reserve.
	essential bool
}

// methodOf returns the description of a gRPC method, or of a path of the JSON API or the console. The console's events are
// a watch stream.
func methodOf(name string) method {
	switch name {
	case pb.Watch_Watch_FullMethodName, "/v3/watch", "/api/events":
		return method{kind: streams, bytes: streamBytes, manyRequests: true}
	case pb.Lease_LeaseKeepAlive_FullMethodName, "/v3/lease/keepalive":
		return method{kind: streams, bytes: streamBytes, manyRequests: true, essential: true}
	case "/v3lockpb.Lock/Lock", "/v3/lock/lock",
		"/v3electionpb.Election/Campaign", "/v3/election/campaign", "/v3electionpb.Election/Observe", "/v3/election/observe":
		return method{kind: streams, bytes: clientBytes, election: true}
	case pb.Maintenance_Snapshot_FullMethodName, "/v3/maintenance/snapshot":
		return method{kind: calls, bytes: snapshotBytes}
	case "/grpc.health.v1.Health/Watch":
		return method{kind: streams, bytes: callBytes}
	}
	return method{kind: calls, bytes: callBytes, essential: true}
}

// HasManyRequests reports whether the client of a JSON route may send further requests after the first.
func HasManyRequests(path string) bool { return methodOf(path).manyRequests }

// Call is the part of one gRPC call or JSON request in a Budget. It is safe for concurrent use. A nil Call, and one without
// a Budget, has no limit.
type Call struct {
	budget  *Budget
	backlog atomic.Int64
	awaited atomic.Int64 // the last message of the first batch in unsent, or 0
	drained atomic.Int64 // bytes that have left while unsent was not empty

	conn   *intake // nil for a call of the gateway to itself
	method method
	// requestID is 0 unless the call is a JSON request.
	requestID int64
	// passing has an element for each request of a JSON stream that the gRPC handler has not received yet.
	passing    chan struct{}
	unfinished atomic.Int64 // in the count of Unfinished
	arrived    atomic.Int64 // the memory of an incomplete request
	lostTurn   atomic.Bool  // see checkTurn
	owed       atomic.Bool  // in tenant.owed

	mu          sync.Mutex
	unsent      []batch
	sendsNoMore bool
	turn        *turn

	// The mutex of the Budget guards the remaining fields.
	charged         charges
	requestBytes    int64 // the part of charged that is for the request
	watcherBytes    int64
	stall           stall
	eased           chan struct{} // see awaitReader
	admitted, ended bool
}

type callKey struct{}

// CallOf returns the Call of a gRPC call or a JSON request, or nil.
func CallOf(ctx context.Context) *Call {
	switch c := ctx.Value(callKey{}).(type) {
	case *grpcCall:
		return &c.Call
	case *Call:
		return c
	}
	return nil
}

func (c *Call) limited() bool { return c != nil && c.budget != nil }

// client names the connection for a queue. All calls of the gateway to itself have the same name.
func (c *Call) client() admission.Client {
	if c.conn == nil {
		return admission.Client{}
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	return admission.Client{Connection: c.conn.control.Address()}
}

// begin admits the call of the connection control. extra is its memory beyond that of its method.
func (c *Call) begin(control *listener.Conn, extra int64) error {
	if !c.limited() {
		return nil
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.conn.control = control
	err := c.takeLocked(c.method.bytes + extra)
	if err == nil {
		c.admitted = true
		c.conn.admitted.Add(1)
		c.owe(!c.method.manyRequests)
	}
	return err
}

// takeLocked adds to the memory of a call, or returns etcd's "too many requests".
func (c *Call) takeLocked(bytes int64) error {
	b := c.budget
	k := c.method.kind
	switch {
	case c.ended:
	case b.fitsLocked(c.conn, k, bytes):
		c.addLocked(k, bytes)
	case c.mayReserveLocked(bytes):
		c.conn.reserved[k] = c
		c.addLocked(reserve, bytes)
	default:
		b.refuseLocked(c.conn.control.Address())
		return errs.ErrRequestTooManyRequests
	}
	return nil
}

// mayReserveLocked reports whether a call may take further bytes from the reserve. The call must be small, and nearly the
// only one of its connection. Otherwise the clients that have filled the Budget would fill the reserve too. A storm
// of new connections leaves a quarter of the reserve to those that have completed a call.
func (c *Call) mayReserveLocked(bytes int64) bool {
	holder := c.conn.reserved[c.method.kind]
	small := c.method.essential && c.requestBytes <= reservedRequestBytesMax && c.charged[reserve]+bytes <= reservedBytesMax
	alone := c.method.kind == streams || c.conn.charged[calls]-c.charged[calls] < 2*callBytes
	room := c.budget.roomLocked(reserve)
	if c.conn.ended == 0 {
		room -= c.budget.bytesMax / 32
	}
	return small && (holder == c || (holder == nil && alone)) && bytes <= room
}

// inReserve reports whether the call ctx, or the JSON request for which it is made, holds a part of the reserve.
func (b *Budget) inReserve(ctx context.Context) bool {
	c := cmp.Or(CallOf(ctx), b.requestOf(ctx))
	if !c.limited() {
		return false
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	return c.charged[reserve] > 0
}

// addLocked changes the memory of a call, with or without room.
func (c *Call) addLocked(k kind, bytes int64) {
	if c.ended {
		return
	}
	c.charged[k] += bytes
	if c.conn != nil {
		c.conn.charged[k] += bytes
	}
	c.budget.addLocked(k, bytes)
}

// growRequest raises the memory of the call's request to the given bytes, or refuses the call. A turn covers a part of it.
func (c *Call) growRequest(bytes int64) error {
	if !c.limited() || bytes <= includedRequestBytes {
		return nil
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	growth := bytes - c.requestBytes - c.charged[uploads]
	if growth <= 0 {
		return nil
	}
	c.requestBytes += growth
	return c.takeLocked(growth)
}

// Keep counts the memory of a watcher until the call ends or Drop is called, and reports whether there is room. The
// watchers of a lock or an election are part of clientBytes.
func (c *Call) Keep(bytes int) bool {
	if !c.limited() || c.conn == nil {
		return true
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	growth := min(int64(bytes), c.watcherBytes+int64(bytes)-includedWatcherBytes)
	if growth > 0 && c.takeLocked(growth) != nil {
		return false
	}
	c.watcherBytes += int64(bytes)
	return true
}

// Drop reverses a successful Keep.
func (c *Call) Drop(bytes int) {
	if !c.limited() || c.conn == nil {
		return
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.addLocked(streams, -max(min(int64(bytes), c.watcherBytes-includedWatcherBytes), 0))
	c.watcherBytes -= int64(bytes)
}

// owe records whether the call waits for its client.
func (c *Call) owe(owed bool) {
	switch {
	case !c.limited() || c.conn == nil || c.owed.Swap(owed) == owed:
	case owed:
		c.conn.owed.Add(1)
	default:
		c.conn.owed.Add(-1)
	}
}

// setUnfinished sets the memory that Unfinished counts for the call.
func (c *Call) setUnfinished(bytes int64) { c.conn.add(bytes - c.unfinished.Swap(bytes)) }

// end releases all memory of the call. It is idempotent.
func (c *Call) end() {
	c.setUnfinished(0)
	if !c.limited() {
		return
	}
	c.endTurn()
	c.endSending()
	c.owe(false)
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	for k, bytes := range c.charged {
		c.addLocked(kind(k), -bytes)
	}
	c.ended = true
	delete(c.budget.backlogged, c)
	if c.admitted {
		c.admitted = false
		c.conn.admitted.Add(-1)
		c.conn.ended++
		if c.conn.reserved[c.method.kind] == c {
			c.conn.reserved[c.method.kind] = nil
		}
	}
}
