// Package server opens a gateway's addresses, and runs the gRPC and HTTP servers on them.
//
// Listen opens the addresses. While the gateway cannot serve clients, a Standby responds to probes on them. A Server then
// takes them over. The package listener divides the connections of one address between gRPC and HTTP.
package server

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

// stopGrace is how long calls in flight may take to finish when the gateway stops.
const stopGrace = time.Second

// Config holds the limits and the shared parts of the servers.
type Config struct {
	MessageBytesMax      int
	ConcurrentStreamsMax uint32
	// ConnectionAgeMax is the age at which clients are asked to reconnect; 0 is never.
	ConnectionAgeMax time.Duration
	// These are etcd's --grpc-keepalive flags.
	PingIntervalMin, KeepaliveInterval, KeepaliveTimeout time.Duration

	Edge  *rpc.Edge
	Codec codec.Codec

	budget *flow.Budget // of the listeners
}

// Server runs the gRPC and HTTP servers of a gateway. The caller registers the services and routes before Run.
type Server struct {
	// Prepare delays the first client. Run fails if Prepare does.
	Prepare func(context.Context) error
	// OnStop runs before the streams are ended.
	OnStop func()

	config    Config
	endpoints []*endpoint
	grpc      map[bool]*grpc.Server // by endpoint.sharesTLS
	http      map[*endpoint]*http.Server
	loopback  *loopback
}

// New returns a Server without services and routes.
//
// etcd serves a TLS port that gRPC shares with HTTP through net/http, where its --grpc-keepalive flags have no effect.
// Such endpoints therefore get a gRPC server that accepts pings at any rate and sends none.
func New(c Config, l *Listeners) (*Server, error) {
	c.budget = l.Budget()
	c.budget.OnRefusal = c.Edge.CountRefusal
	self, err := newLoopback(c)
	if err != nil {
		return nil, err
	}
	s := &Server{config: c, endpoints: l.all, grpc: map[bool]*grpc.Server{}, http: map[*endpoint]*http.Server{}, loopback: self}
	for _, e := range l.all {
		shared, config := e.sharesTLS(), c
		if shared {
			config.PingIntervalMin, config.KeepaliveInterval = -1, math.MaxInt64 // 0 would select gRPC's defaults
		}
		if e.grpc && s.grpc[shared] == nil {
			s.grpc[shared] = newGRPCServer(config, grpc.NumStreamWorkers(streamWorkers), grpc.MaxHeaderListSize(flow.HeaderBytesMax),
				grpc.ReadBufferSize(0)) // flow.GRPC has the buffer
		}
	}
	return s, nil
}

// RegisterService implements grpc.ServiceRegistrar.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, service any) {
	s.loopback.server.RegisterService(desc, service)
	for _, g := range s.grpc {
		g.RegisterService(flow.Counted(desc), service)
	}
}

// Services describes the registered services.
func (s *Server) Services() map[string]grpc.ServiceInfo { return s.loopback.server.GetServiceInfo() }

// Conn returns the gateway's connection to itself.
func (s *Server) Conn() *grpc.ClientConn { return s.loopback.conn }

// Run accepts clients until ctx ends. It then ends all streams, so that their clients fail over, and stops the servers.
func (s *Server) Run(ctx context.Context) error {
	err := s.Prepare(ctx)
	if err != nil {
		s.loopback.server.Stop()
		s.stop()
		return err
	}
	failed := make(chan error, len(s.endpoints))
	portsCtx, closePorts := context.WithCancel(ctx)
	var accepting sync.WaitGroup
	defer accepting.Wait()
	defer closePorts()
	for _, e := range s.endpoints {
		e.accept()
		context.AfterFunc(portsCtx, func() { _ = e.Close() })
		accepting.Go(func() { failed <- fmt.Errorf("accept clients on %s: %w", e.Addr(), e.accepted()) })
		if e.grpc {
			accepting.Go(func() { s.grpc[e.sharesTLS()].Serve(flow.GRPC(e.port.GRPC)) }) // ends when the server stops
		}
		if s.http[e] != nil {
			accepting.Go(func() { flow.ServeHTTP(s.http[e], e.port.HTTP) })
		}
	}
	defer s.loopback.server.Stop()
	accepting.Go(func() { s.loopback.server.Serve(s.loopback.listener) })
	select {
	case err := <-failed:
		if ctx.Err() == nil {
			s.abort()
			s.stopHTTP(ctx)
			return err
		}
	case <-ctx.Done():
	}
	s.OnStop()
	s.config.Edge.Stop()
	s.stop()
	return ctx.Err()
}

// stop gives calls in flight stopGrace to finish. HTTP requests come first, because they make gRPC calls.
func (s *Server) stop() {
	grace, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()
	s.stopHTTP(grace)
	defer s.loopback.conn.Close() // locks need it to the end
	stop := context.AfterFunc(grace, s.abort)
	defer stop()
	s.stopGRPC((*grpc.Server).GracefulStop)
}

// abort closes all connections, and stops the gRPC servers of the endpoints.
func (s *Server) abort() {
	s.loopback.conn.Close()
	for _, e := range s.endpoints {
		e.port.Disconnect()
	}
	s.stopGRPC((*grpc.Server).Stop)
}

// stopGRPC calls stop for the gRPC servers of the endpoints concurrently, and waits for the calls.
func (s *Server) stopGRPC(stop func(*grpc.Server)) {
	var calls sync.WaitGroup
	for _, g := range s.grpc {
		calls.Go(func() { stop(g) })
	}
	calls.Wait()
}

// stopHTTP waits for HTTP requests in flight, and closes their connections when ctx ends.
func (s *Server) stopHTTP(ctx context.Context) {
	for _, h := range s.http {
		err := h.Shutdown(ctx)
		if err != nil {
			h.Close()
		}
	}
}
