// Package locks implements etcd's Lock and Election services. It runs etcd's own implementations on an etcd client
// that is connected to this gateway.
//
// Each call gets a separate client with the caller's identity. With a shared client, callers would share watches
// and keep-alives, and therefore permissions.
package locks

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// Deps of the services.
type Deps struct {
	// Conn leads to the gateway's own gRPC server.
	Conn grpc.ClientConnInterface
	// Identity is the metadata that makes a call the caller's.
	Identity func(context.Context) (metadata.MD, error)
	// Authorize returns an error unless the caller may watch a range. Recheck repeats that check for an admitted caller.
	Authorize, Recheck func(ctx context.Context, key, end []byte) error
	// UntilStop is rpc.Edge's.
	UntilStop func(context.Context, func(context.Context) error) error
}

// Register adds both services.
func Register(r grpc.ServiceRegistrar, d Deps) {
	v3lockpb.RegisterLockServer(r, &lock{d: d})
	v3electionpb.RegisterElectionServer(r, &election{d: d})
}

// client returns a client that acts for the caller of ctx until it is closed. Its streams receive nothing while sending,
// which has room for one token, is full.
func (d *Deps) client(ctx context.Context, sending chan struct{}) (*clientv3.Client, error) {
	md, err := d.Identity(ctx)
	if err != nil {
		return nil, err
	}
	conn := caller{d.Conn, metadata.Join(md, metadata.Pairs(request.CertificateKey, request.Certificate(ctx))), sending}
	// The client's context outlives the call, because it removes a canceled waiter from the queue.
	c := clientv3.NewCtxClient(context.WithoutCancel(ctx))
	c.KV = clientv3.NewKVFromKVClient(etcdserverpb.NewKVClient(conn), c)
	c.Lease = clientv3.NewLeaseFromLeaseClient(etcdserverpb.NewLeaseClient(conn), c, time.Second)
	c.Watcher = clientv3.NewWatchFromWatchClient(etcdserverpb.NewWatchClient(conn), c)
	return c, nil
}

// caller adds who calls to each call.
type caller struct {
	grpc.ClientConnInterface
	md      metadata.MD
	sending chan struct{}
}

func (c caller) as(ctx context.Context) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx)
	return metadata.NewOutgoingContext(ctx, metadata.Join(md, c.md))
}

// Invoke implements grpc.ClientConnInterface.
func (c caller) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return c.ClientConnInterface.Invoke(c.as(ctx), method, args, reply, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (c caller) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := c.ClientConnInterface.NewStream(c.as(ctx), desc, method, opts...)
	if err != nil {
		return nil, err
	}
	return pacedStream{stream, c.sending}, nil
}

// pacedStream receives only while sending is empty.
type pacedStream struct {
	grpc.ClientStream
	sending chan struct{}
}

func (s pacedStream) RecvMsg(m any) error {
	s.sending <- struct{}{}
	<-s.sending
	return s.ClientStream.RecvMsg(m)
}

// answer calls one of etcd's handlers with the caller's client.
func answer[Server, Request, Response any](ctx context.Context, d *Deps, r Request, serve func(*clientv3.Client) Server, method func(Server, context.Context, Request) (Response, error)) (resp Response, err error) {
	c, err := d.client(ctx, make(chan struct{}, 1))
	if err != nil {
		return resp, err
	}
	defer c.Close()
	return method(serve(c), ctx, r)
}

// wait runs a call that waits for the keys of a lock or an election. etcd's implementation does not say why its watcher has
// ended, so wait reports a loss of access during the call. If the token is the cause, clientv3 logs in and calls again.
func (d *Deps) wait(ctx context.Context, name []byte, call func(context.Context) error) error {
	key, end := keysOf(name)
	denied := d.Authorize(ctx, key, end)
	return d.UntilStop(ctx, func(ctx context.Context) error {
		err := call(ctx)
		if err == nil || denied != nil || ctx.Err() != nil {
			return err
		}
		return cmp.Or(d.Authorize(ctx, key, end), err)
	})
}

// keysOf returns the range of the keys of a lock or an election.
func keysOf(name []byte) (key, end []byte) {
	prefix := string(name) + "/"
	return []byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix))
}

type lock struct {
	v3lockpb.UnsafeLockServer
	d Deps
}

func (l *lock) Lock(ctx context.Context, r *v3lockpb.LockRequest) (resp *v3lockpb.LockResponse, err error) {
	err = l.d.wait(ctx, r.Name, func(ctx context.Context) (err error) {
		resp, err = answer(ctx, &l.d, r, v3lock.NewLockServer, v3lockpb.LockServer.Lock)
		return err
	})
	return resp, err
}

func (l *lock) Unlock(ctx context.Context, r *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	return answer(ctx, &l.d, r, v3lock.NewLockServer, v3lockpb.LockServer.Unlock)
}

type election struct {
	v3electionpb.UnsafeElectionServer
	d Deps
}

func (e *election) Campaign(ctx context.Context, r *v3electionpb.CampaignRequest) (resp *v3electionpb.CampaignResponse, err error) {
	err = e.d.wait(ctx, r.Name, func(ctx context.Context) (err error) {
		resp, err = answer(ctx, &e.d, r, v3election.NewElectionServer, v3electionpb.ElectionServer.Campaign)
		return err
	})
	return resp, err
}

func (e *election) Proclaim(ctx context.Context, r *v3electionpb.ProclaimRequest) (*v3electionpb.ProclaimResponse, error) {
	return answer(ctx, &e.d, r, v3election.NewElectionServer, v3electionpb.ElectionServer.Proclaim)
}

func (e *election) Leader(ctx context.Context, r *v3electionpb.LeaderRequest) (*v3electionpb.LeaderResponse, error) {
	return answer(ctx, &e.d, r, v3election.NewElectionServer, v3electionpb.ElectionServer.Leader)
}

func (e *election) Resign(ctx context.Context, r *v3electionpb.ResignRequest) (*v3electionpb.ResignResponse, error) {
	return answer(ctx, &e.d, r, v3election.NewElectionServer, v3electionpb.ElectionServer.Resign)
}

// Observe sends each new leader of an election. etcd's client buffers the events of its watch without a limit, so it gets
// none while the caller does not read.
//
// etcd's implementation ends without an error if its read or its watch fails. Observe keeps that for a caller who never had
// the permission, and otherwise reports the loss of it.
func (e *election) Observe(r *v3electionpb.LeaderRequest, stream v3electionpb.Election_ObserveServer) error {
	ctx := stream.Context()
	key, end := keysOf(r.Name)
	denied := e.d.Authorize(ctx, key, end)
	paced := observer{stream, make(chan struct{}, 1), func() error { return e.d.Recheck(ctx, key, end) }}
	c, err := e.d.client(ctx, paced.sending)
	if err != nil {
		return err
	}
	defer c.Close()
	err = v3election.NewElectionServer(c).Observe(r, paced)
	if err != nil || denied != nil {
		return err
	}
	return e.d.Recheck(ctx, key, end)
}

// observer keeps a token in sending while it sends. It checks the caller's credentials, because the watcher behind it has
// those of Deps.Identity.
type observer struct {
	v3electionpb.Election_ObserveServer
	sending chan struct{}
	recheck func() error
}

func (o observer) Send(r *v3electionpb.LeaderResponse) error {
	err := o.recheck()
	if rpc.NeedsNewCredentials(err) {
		return err
	}
	o.sending <- struct{}{}
	defer func() { <-o.sending }()
	return o.Election_ObserveServer.Send(r)
}
