// Package trace traces individual requests across the daemons with OpenTelemetry.
//
// A request is traced if the client asks for it (W3C Trace Context in the gRPC metadata) or if the request
// is sampled. Its trace context travels with its command through the Raft log, or with its keep-alive to
// the lessor. Each daemon reports a span when its stage has finished.
//
// Nothing is reported unless Start was called. A request that is not traced costs one comparison at each
// stage.
package trace

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// Config says where spans go.
type Config struct {
	// Address of a collector that speaks OTLP over gRPC; empty reports nothing.
	Address string
	// PerMillion requests are followed that no client has marked.
	PerMillion int
	// Service and Instance are what the spans are of.
	Service, Instance string
}

// AddFlags adds a flag for each field that a daemon does not know itself.
func (c *Config) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Address, "trace-addr", c.Address, "address (host:port) of the OpenTelemetry collector that receives traces by OTLP over gRPC; empty disables tracing")
	fs.IntVar(&c.PerMillion, "trace-samples", c.PerMillion, "number of requests per million to trace; 0 traces only requests for which the client enables tracing")
	settings.Address.Mark(fs, "trace-addr")
	settings.Needs.Set(fs, "trace-samples", "trace-addr")
}

// perMillionMax is all of them.
const perMillionMax = 1_000_000

// Validate reports a violation.
func (c *Config) Validate() error {
	if c.PerMillion < 0 || c.PerMillion > perMillionMax {
		return fmt.Errorf("--trace-samples=%d: must be 0 to %d", c.PerMillion, perMillionMax)
	}
	return nil
}

// tracer is the process' own; nil while nothing is reported.
var tracer atomic.Pointer[trace.Tracer]

// Start sends spans to the collector until stop is called, which flushes the remaining spans. While the collector is
// unavailable, spans wait in a bounded queue, and are dropped if it is full.
func Start(ctx context.Context, c Config) (stop func(context.Context) error, err error) {
	if c.Address == "" {
		return func(context.Context) error { return nil }, nil
	}
	target := keytext.HidePasswords(c.Address) // gRPC logs the target, and uses no password
	exporter, err := otlptracegrpc.New(ctx, otlptracegrpc.WithEndpoint(target), otlptracegrpc.WithInsecure())
	if err != nil {
		return nil, fmt.Errorf("--trace-addr=%s: %w", c.Address, err)
	}
	of := resource.NewSchemaless(attribute.String("service.name", c.Service), attribute.String("service.instance.id", c.Instance))
	sampled := sdk.ParentBased(sdk.TraceIDRatioBased(float64(c.PerMillion) / perMillionMax))
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter), sdk.WithResource(of), sdk.WithSampler(sampled))
	t := provider.Tracer("quartet")
	tracer.Store(&t)
	return func(ctx context.Context) error {
		tracer.Store(nil)
		return provider.Shutdown(ctx)
	}, nil
}

// Request begins the span of a client's call, which end is to be called after.
func Request(ctx context.Context, method string) (_ context.Context, end func(error)) {
	t := tracer.Load()
	if t == nil {
		return ctx, func(error) {}
	}
	if md, ok := metadata.FromIncomingContext(ctx); ok {
		ctx = propagation.TraceContext{}.Extract(ctx, carrier(md))
	}
	ctx, span := (*t).Start(ctx, method, trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(attribute.String("daemon", "gatewayd")))
	return ctx, func(err error) {
		if err != nil {
			span.RecordError(err)
		}
		span.End()
	}
}

type carrier metadata.MD

func (c carrier) Get(key string) string {
	if v := metadata.MD(c).Get(key); len(v) > 0 {
		return v[0]
	}
	return ""
}

func (c carrier) Set(key, value string) { metadata.MD(c).Set(key, value) }

func (c carrier) Keys() []string {
	return slices.Collect(maps.Keys(c))
}

// Mark is a followed request as its command carries it: trace id and span id. It is nil for
// all others.
func Mark(ctx context.Context) []byte {
	if tracer.Load() == nil {
		return nil
	}
	span := trace.SpanContextFromContext(ctx)
	if !span.IsSampled() {
		return nil
	}
	traceID, spanID := span.TraceID(), span.SpanID()
	return append(append(make([]byte, 0, len(traceID)+len(spanID)), traceID[:]...), spanID[:]...)
}

// Part reports what a daemon has just done for a marked request, since began.
func Part(mark []byte, daemon, name string, began time.Time) {
	t := tracer.Load()
	const traceBytes, spanBytes = 16, 8
	if t == nil || len(mark) != traceBytes+spanBytes {
		return
	}
	parent := trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID(mark[:traceBytes]), SpanID: trace.SpanID(mark[traceBytes:]), TraceFlags: trace.FlagsSampled, Remote: true,
	})
	ctx := trace.ContextWithRemoteSpanContext(context.Background(), parent)
	_, span := (*t).Start(ctx, name, trace.WithTimestamp(began), trace.WithAttributes(attribute.String("daemon", daemon)))
	span.End()
}
