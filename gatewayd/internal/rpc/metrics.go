package rpc

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Metrics counts and times RPCs under etcd's metric names. Each series is looked up once, so that
// an RPC costs a few atomic additions and no allocation.
type Metrics struct {
	started, handled *prometheus.CounterVec
	received, sent   *prometheus.CounterVec
	streamFailures   *prometheus.CounterVec
	seconds          *prometheus.HistogramVec // nil unless extensive metrics are enabled
	requests         *requestMetrics
	methods          sync.Map // full method → *method

	unaryClients, streamClients clientCounters
}

// NewMetrics registers the metrics with r, unless r is nil. extensive adds a histogram of the
// duration of each gRPC method.
func NewMetrics(r prometheus.Registerer, extensive bool) *Metrics {
	f := promauto.With(r)
	counters := func(name, help string, labels ...string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	clients := counters("etcd_server_client_requests_total", "Client RPCs, by the API version that the client reports.", "type", "client_api_version")
	m := &Metrics{
		started:  counters("grpc_server_started_total", "Client RPCs started.", labels...),
		handled:  counters("grpc_server_handled_total", "Client RPCs completed, by status code.", append(labels, "grpc_code")...),
		received: counters("grpc_server_msg_received_total", "gRPC messages received from clients.", labels...),
		sent:     counters("grpc_server_msg_sent_total", "gRPC messages sent to clients.", labels...),
		streamFailures: counters("etcd_network_server_stream_failures_total",
			"Watch and keep-alive streams that failed because a message was too large or malformed.", "Type", "API"),
		requests:      newRequestMetrics(f),
		unaryClients:  newClientCounters(clients, kindUnary),
		streamClients: newClientCounters(clients, "stream"),
	}
	if extensive {
		m.seconds = f.NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Help: "Duration of client RPCs. Requires --metrics=extensive (gatewayd: --extensive-metrics).",
			Buckets: prometheus.DefBuckets,
		}, labels)
	}
	return m
}

// codesMax is one more than the highest code of gRPC.
const codesMax = 17

// method holds the series of one gRPC method.
type method struct {
	started, received, sent prometheus.Counter
	handled                 [codesMax]prometheus.Counter
	seconds                 prometheus.Observer // nil unless extensive metrics are enabled
	request                 requestObserver
	// streamFailures has the label Type. It is nil unless etcd counts failures of this stream.
	streamFailures *prometheus.CounterVec
}

// streamAPIs maps methods to the label API of etcd_network_server_stream_failures_total.
var streamAPIs = map[string]string{
	etcdserverpb.Watch_Watch_FullMethodName:          "watch",
	etcdserverpb.Lease_LeaseKeepAlive_FullMethodName: "lease-keepalive",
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
	fresh := &method{
		started: m.started.WithLabelValues(labels...), received: m.received.WithLabelValues(labels...), sent: m.sent.WithLabelValues(labels...),
		request: m.requests.observer(full),
	}
	for code := range fresh.handled {
		fresh.handled[code] = m.handled.WithLabelValues(kind, service, name, codes.Code(code).String())
	}
	if m.seconds != nil {
		fresh.seconds = m.seconds.WithLabelValues(labels...)
	}
	if api, ok := streamAPIs[full]; ok {
		fresh.streamFailures = m.streamFailures.MustCurryWith(prometheus.Labels{"API": api})
	}
	v, _ := m.methods.LoadOrStore(full, fresh)
	return v.(*method)
}

// clientMinorVersions limits the label client_api_version to 3.0 through 3.99. Without a limit,
// clients could create any number of series.
const clientMinorVersions = 100

// clientCounters maps the values of the label client_api_version to their series, which are created
// at the first use.
type clientCounters map[string]func() prometheus.Counter

const unknownVersion = "unknown"

func newClientCounters(vec *prometheus.CounterVec, kind string) clientCounters {
	c := clientCounters{}
	add := func(version string) {
		c[version] = sync.OnceValue(func() prometheus.Counter { return vec.WithLabelValues(kind, version) })
	}
	add(unknownVersion)
	for minor := range clientMinorVersions {
		add("3." + strconv.Itoa(minor))
	}
	return c
}

// client counts an RPC by the API version in its metadata.
func (m *Metrics) client(kind string, versions []string) {
	counters := m.streamClients
	if kind == kindUnary {
		counters = m.unaryClients
	}
	if len(versions) > 0 {
		if counter, ok := counters[versions[0]]; ok {
			counter().Inc()
			return
		}
	}
	counters[unknownVersion]().Inc()
}

// call is an RPC in flight.
type call struct {
	*method
	began time.Duration // since timeOrigin
}

// timeOrigin lets calls use time.Since, which reads one clock where time.Now reads two.
var timeOrigin = time.Now()

// start counts the start of an RPC.
func (m *Metrics) start(full, kind string) call {
	c := call{m.method(full, kind), time.Since(timeOrigin)}
	c.started.Inc()
	if c.request.start != nil {
		c.request.start()
	}
	return c
}

// Kinds of calls, as label grpc_type.
const (
	kindUnary  = "unary"
	kindServer = "server_stream"
	kindBidi   = "bidi_stream"
)

// endUnary counts the end of a unary RPC, and its messages.
func (c call) endUnary(req any, err error) {
	c.received.Inc()
	if err == nil {
		c.sent.Inc()
	}
	c.end(req, err)
}

// end counts the end of an RPC. req is nil for a stream.
func (c call) end(req any, err error) {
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
	seconds := (time.Since(timeOrigin) - c.began).Seconds()
	if c.seconds != nil {
		c.seconds.Observe(seconds)
	}
	if c.request.end != nil {
		c.request.end(result{req, err, code, seconds})
	}
	c.handled[code].Inc()
}

// countSent counts the result of sending a message on a stream. A disconnected client is not a failure.
func (m *method) countSent(err error) {
	if err == nil {
		m.sent.Inc()
	} else if m.streamFailures != nil && status.Code(err) == codes.ResourceExhausted {
		m.streamFailures.WithLabelValues("send").Inc()
	}
}

// countReceived is countSent for a received message. gRPC reports a malformed message as Internal.
func (m *method) countReceived(err error) {
	if err == nil {
		m.received.Inc()
	} else if code := status.Code(err); m.streamFailures != nil && (code == codes.ResourceExhausted || code == codes.Internal) {
		m.streamFailures.WithLabelValues("receive").Inc()
	}
}
