package bench

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
)

const (
	// drainMax limits the wait for a write that is in flight when a round is canceled.
	drainMax = 10 * time.Second
	// stallCheck is the interval in which a round must receive a response, beyond the pause that --rate causes.
	stallCheck = 15 * time.Second
)

var errStalled = errors.New("an endpoint has stopped responding: check the cluster with quartet status")

// connect returns a client for a workload, which adds the sandbox's root to every key. The client has completed one
// request, so that the time to connect does not count as latency.
func (s *sandbox) connect(ctx context.Context, endpoint string) (*clientv3.Client, error) {
	config := s.config
	config.Context = ctx
	config.Endpoints = []string{endpoint}
	config.DialOptions = append(slices.Clip(config.DialOptions),
		grpc.WithChainUnaryInterceptor(s.login.intercept, s.finishWrite), grpc.WithStatsHandler(responseCounter{s}))
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	_, err = client.Get(ctx, s.root)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	client.KV = namespace.NewKV(client.KV, s.root)
	client.Watcher = namespace.NewWatcher(client.Watcher, s.root)
	return client, nil
}

// finishWrite lets a write in flight complete after its context is canceled, and records granted leases. An abandoned
// put could be applied after the cleanup, and an abandoned grant would create a lease whose ID is unknown.
func (s *sandbox) finishWrite(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	switch req.(type) {
	case *etcdserverpb.RangeRequest, *etcdserverpb.AuthenticateRequest:
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	call, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(drainMax, cancel) })
	defer stop()
	err := invoke(call, method, req, reply, conn, opts...)
	if granted, ok := reply.(*etcdserverpb.LeaseGrantResponse); ok && err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.leases = append(s.mu.leases, clientv3.LeaseID(granted.ID))
	}
	return err
}

// cancelIfStalled cancels a round that receives no response for a whole interval, because etcd's client waits
// indefinitely for an endpoint that is down. It returns when ctx ends.
func (s *sandbox) cancelIfStalled(ctx context.Context, cancel context.CancelCauseFunc, rate float64) {
	interval := stallCheck
	if rate > 0 {
		interval += time.Duration(float64(time.Second) / rate)
	}
	for {
		before := s.responses.Load()
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
		if s.responses.Load() == before {
			cancel(errStalled)
		}
	}
}

// responseCounter is a stats.Handler that counts the messages of unary calls and of streams.
type responseCounter struct{ sandbox *sandbox }

func (c responseCounter) HandleRPC(_ context.Context, event stats.RPCStats) {
	if _, ok := event.(*stats.InPayload); ok {
		c.sandbox.responses.Add(1)
	}
}

func (responseCounter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (responseCounter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (responseCounter) HandleConn(context.Context, stats.ConnStats)                       {}
