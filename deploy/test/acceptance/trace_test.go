package acceptance

import (
	"context"
	"encoding/hex"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// collected is an OpenTelemetry collector that keeps what it gets.
type collected struct {
	collector.UnimplementedTraceServiceServer
	mu struct {
		sync.Mutex
		parts map[string][]part // by trace id in hex
	}
}

// part is a span; its name is "daemon: name".
type part struct{ id, parent, name string }

func (c *collected) Export(_ context.Context, r *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range r.ResourceSpans {
		for _, scope := range resource.ScopeSpans {
			for _, span := range scope.Spans {
				daemon := ""
				for _, a := range span.Attributes {
					if a.Key == "daemon" {
						daemon = a.Value.GetStringValue()
					}
				}
				id := hex.EncodeToString(span.TraceId)
				c.mu.parts[id] = append(c.mu.parts[id], part{string(span.SpanId), string(span.ParentSpanId), daemon + ": " + span.Name})
			}
		}
	}
	return &collector.ExportTraceServiceResponse{}, nil
}

// of is "parent > child" for the spans of a trace.
func (c *collected) of(trace string) (all []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, parent := range c.mu.parts[trace] {
		for _, child := range c.mu.parts[trace] {
			if child.parent == parent.id {
				all = append(all, parent.name+" > "+child.name)
			}
		}
	}
	return all
}

// TestTraces follows a grant, a put with that lease and a keep-alive, which their client has
// marked, through all four daemons, and no other request.
func TestTraces(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &collected{}
	c.mu.parts = make(map[string][]part)
	server := grpc.NewServer()
	collector.RegisterTraceServiceServer(server, c)
	go server.Serve(lis) //nolint:errcheck // ends with Stop
	defer server.Stop()
	opts := harness.Options{Args: []string{"--enable-distributed-tracing", "--distributed-tracing-address=" + lis.Addr().String()}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		const id = "4bf92f3577b34da6a3ce929d0e0e4736"
		ctx := testContext(t)
		marked := metadata.AppendToOutgoingContext(ctx, "traceparent", "00-"+id+"-00f067aa0ba902b7-01")
		for _, ctx := range []context.Context{ctx, marked, ctx} {
			lease, err := tg.client.Grant(ctx, 60)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := tg.client.Put(ctx, "k", "v", clientv3.WithLease(lease.ID)); err != nil {
				t.Fatal(err)
			}
			if _, err := tg.client.KeepAliveOnce(ctx, lease.ID); err != nil {
				t.Fatal(err)
			}
		}
		want := []string{
			"gatewayd: /etcdserverpb.KV/Put > consensusd: order",
			"gatewayd: /etcdserverpb.KV/Put > stored: apply",
			"gatewayd: /etcdserverpb.Lease/LeaseGrant > consensusd: order",
			"gatewayd: /etcdserverpb.Lease/LeaseGrant > stored: apply",
			"gatewayd: /etcdserverpb.Lease/LeaseKeepAlive > leased: renew",
		}
		for {
			got := c.of(id)
			slices.Sort(got)
			if got = slices.Compact(got); slices.Equal(got, want) { // every store has applied it
				break
			}
			select {
			case <-time.After(20 * time.Millisecond):
			case <-ctx.Done():
				t.Fatalf("reported: %v", got)
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.mu.parts) != 1 {
			t.Errorf("requests that nobody marked were followed: %v", c.mu.parts)
		}
	}, harness.Compact)
}
