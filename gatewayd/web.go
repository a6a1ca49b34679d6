package gatewayd

import (
	"context"
	"errors"
	"log"
	"math"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/gatewayd/internal/kv"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/daemon"
)

// Limits of the HTTP servers.
const (
	// headerMax is how long a client may take for a request's header.
	headerMax = 30 * time.Second
	// bodyMax is the same for its body, unless that is a stream.
	bodyMax = 30 * time.Second
	// idleMax is how long a connection may stay open between requests.
	idleMax = 5 * time.Minute
	// selfBytes is the buffer of the connection to the own gRPC server.
	selfBytes = 256 << 10
)

// self is a connection to a gRPC server of the gateway's own, in memory: JSON, locks
// and elections pass the same gate as every client.
type self struct {
	server   *grpc.Server
	listener *bufconn.Listener
	conn     *grpc.ClientConn
}

func newSelf(c Config, e *rpc.Edge, serverCodec codec.Codec) (*self, error) {
	l := bufconn.Listen(selfBytes)
	conn, err := grpc.NewClient("passthrough:///self",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithNoProxy(), grpc.WithDisableServiceConfig(),
	)
	// All those callers share the connection: with a client's limit, waiting locks would
	// keep out the Unlock.
	c.ConcurrentStreamsMax = math.MaxUint32
	return &self{newServer(c, e, serverCodec, 0), l, conn}, err
}

// newWeb makes the HTTP servers of the fronts that have one.
func (f *face) newWeb(g *Gatewayd) error {
	gatherer := g.deps.Gatherer
	if gatherer == nil {
		gatherer = prometheus.NewRegistry()
	}
	deps := httpapi.Deps{
		Conn:       f.self.conn,
		Health:     &healthChecks{f: f, metrics: newHealthMetrics(g.deps.Metrics)},
		Metrics:    promhttp.InstrumentMetricHandler(g.deps.Metrics, promhttp.HandlerFor(daemon.WithEtcdNames(gatherer), promhttp.HandlerOpts{})),
		NamesUsers: func() bool { return g.config.TLS.ClientCertAuth && f.guard.Enabled() },
	}
	all, err := httpapi.New(httpapi.Config{
		WithoutJSON: g.config.WithoutJSON, Profiles: g.config.Profiles,
		BodyBytesMax:   4*int64(g.config.RequestBytesMax+requestOverheadBytes)/3 + requestOverheadBytes, // base64
		BodyObjectsMax: 1 + 2*kv.OpsInAllMax(g.config.TxnOpsMax),
		CORS:           g.config.CORS, HostWhitelist: g.config.HostWhitelist,
		Version: Version, ClusterVersion: StorageVersion, StorageVersion: StorageVersion,
	}, deps)
	if err != nil {
		return err
	}
	for _, front := range f.fronts {
		if !front.http {
			continue
		}
		handler := all
		switch {
		case front.metrics:
			handler = httpapi.NewMetrics(deps)
		case front.console:
			if f.console == nil {
				f.console = console.New(console.Deps{
					Overview: f.overview, Conn: f.self.conn,
					Requests: func() float64 { return sum(gatherer, "grpc_server_started_total") },
					Read:     func(ctx context.Context) error { return f.read(ctx, false) },
					Written: func() console.Written {
						return console.Written{Count: f.proposals.ended.Load(), Took: time.Duration(f.proposals.took.Load())}
					},
				})
			}
			handler = f.console
		}
		front.web = newHTTPServer(handler)
	}
	return nil
}

func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: withBodyDeadline(h), ReadHeaderTimeout: headerMax, IdleTimeout: idleMax,
		ErrorLog: log.New(discard{}, "", 0), // clients' errors
	}
}

// withBodyDeadline leaves the answer all its time, as a lock needs: net/http lifts the deadline
// at the body's end.
func withBodyDeadline(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		streams := strings.HasSuffix(r.URL.Path, "/watch") || strings.HasSuffix(r.URL.Path, "/lease/keepalive")
		if r.ContentLength != 0 && !streams {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyMax)) // a broken connection fails to read
		}
		h.ServeHTTP(w, r)
	})
}

type discard struct{}

func (discard) Write(b []byte) (int, error) { return len(b), nil }

// stopWeb lets requests under way end until ctx does.
func (f *face) stopWeb(ctx context.Context) {
	for _, front := range f.fronts {
		if front.web != nil && front.web.Shutdown(ctx) != nil {
			front.web.Close()
		}
	}
}

// healthChecks implements httpapi.Checker.
type healthChecks struct {
	f       *face
	metrics *healthMetrics
}

func (h *healthChecks) Alarms(ctx context.Context) ([]*etcdserverpb.AlarmMember, error) {
	status, err := members.StoreStatus(ctx, h.f.directory, h.f.member())
	if err != nil {
		return nil, err
	}
	var alarms []*etcdserverpb.AlarmMember
	for _, a := range status.Alarms {
		alarms = append(alarms, &etcdserverpb.AlarmMember{MemberID: a.Member, Alarm: etcdserverpb.AlarmType(a.Type)})
	}
	return alarms, nil
}

func (h *healthChecks) HasLeader() bool { return h.f.directory.View().Leader != 0 }

func (h *healthChecks) IsLearner() bool {
	m, ok := h.f.directory.View().Member(h.f.member())
	return ok && m.Learner && !m.PendingVoter
}

func (h *healthChecks) Read(ctx context.Context, serializable bool) error {
	limited, cancel := h.f.edge.Limit(ctx)
	defer cancel()
	err := h.f.read(limited, serializable)
	if err != nil && errors.Is(limited.Err(), context.DeadlineExceeded) {
		return limited.Err()
	}
	return err
}

func (h *healthChecks) Count(kind, name string, ok bool) { h.metrics.count(kind, name, ok) }
