package edge

import (
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Metrics counts calls per method and code under the names that etcd's dashboards
// and alerts use, at the price of three additions a call.
type Metrics struct {
	started *prometheus.CounterVec
	handled *prometheus.CounterVec
	seconds *prometheus.HistogramVec // nil unless asked for
	clients *prometheus.CounterVec
	methods sync.Map // full method → *method
}

// NewMetrics registers the counters, and with extensive how long unary calls take;
// nil keeps them to itself.
func NewMetrics(r prometheus.Registerer, extensive bool) *Metrics {
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	m := &Metrics{
		started: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "grpc_server_started_total", Help: "Total number of RPCs started on the server.",
		}, labels),
		handled: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "grpc_server_handled_total", Help: "Total number of RPCs completed on the server, regardless of success or failure.",
		}, append(labels, "grpc_code")),
		clients: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_client_requests_total", Help: "The total number of client requests per client version.",
		}, []string{"type", "client_api_version"}),
	}
	if extensive {
		m.seconds = prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Help: "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
			Buckets: prometheus.DefBuckets,
		}, labels)
	}
	if r != nil {
		r.MustRegister(m.started, m.handled, m.clients)
		if extensive {
			r.MustRegister(m.seconds)
		}
	}
	return m
}

// codesMax is one more than the highest code of gRPC.
const codesMax = 17

type method struct {
	started prometheus.Counter
	handled [codesMax]prometheus.Counter
	seconds prometheus.Observer // nil for streams, and unless asked for
}

// Expect shows every method, with every code, before it is called: a rate needs a zero to
// rise from, and the number of open streams is a difference whose both sides must be there.
func (m *Metrics) Expect(services map[string]grpc.ServiceInfo) {
	for name, service := range services {
		for _, info := range service.Methods {
			kind := kindUnary
			if info.IsClientStream {
				kind = kindBidi
			} else if info.IsServerStream {
				kind = kindServer
			}
			m.method("/"+name+"/"+info.Name, kind)
		}
	}
}

// method is that of a full name. Only registered ones are asked for, so the number of
// labels is bounded.
func (m *Metrics) method(full, kind string) *method {
	if v, ok := m.methods.Load(full); ok {
		return v.(*method)
	}
	service, name, _ := strings.Cut(strings.TrimPrefix(full, "/"), "/")
	labels := []string{kind, service, name}
	fresh := &method{started: m.started.WithLabelValues(labels...)}
	for code := range fresh.handled {
		fresh.handled[code] = m.handled.WithLabelValues(kind, service, name, codes.Code(code).String())
	}
	if m.seconds != nil && kind == kindUnary {
		fresh.seconds = m.seconds.WithLabelValues(labels...)
	}
	v, _ := m.methods.LoadOrStore(full, fresh)
	return v.(*method)
}

// client counts a call, unary or stream, by the version that its client names. One that is not
// 3.0 to 3.99 is unknown, or clients could make any number of series.
func (m *Metrics) client(kind string, named []string) {
	version := "unknown"
	if len(named) > 0 {
		if minor, ok := strings.CutPrefix(named[0], "3."); ok && len(minor) <= 2 && strings.Trim(minor, "0123456789") == "" {
			version = named[0]
		}
	}
	m.clients.WithLabelValues(kind, version).Inc()
}

// call is one under way.
type call struct {
	*method
	begun time.Time
}

// start counts a call that begins.
func (m *Metrics) start(full, kind string) call {
	c := call{method: m.method(full, kind)}
	c.started.Inc()
	if c.seconds != nil {
		c.begun = time.Now()
	}
	return c
}

// Kinds of calls, as label grpc_type.
const (
	kindUnary  = "unary"
	kindServer = "server_stream"
	kindBidi   = "bidi_stream"
)

func (c call) end(err error) {
	if c.seconds != nil {
		c.seconds.Observe(time.Since(c.begun).Seconds())
	}
	code := codes.OK
	if err != nil {
		code = status.FromContextError(err).Code()
		if s, ok := status.FromError(err); ok {
			code = s.Code()
		}
	}
	if code >= codesMax {
		code = codes.Unknown
	}
	c.handled[code].Inc()
}
