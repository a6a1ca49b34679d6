package gatewayd

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/authn"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/kv"
	"github.com/quartet-kv/quartet/gatewayd/internal/locks"
	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/daemon"
)

// clientSide is the part of a gateway that accepts clients.
type clientSide struct {
	server *clientServer
	codec  codec.Codec
	// background runs beside the change feed.
	background daemon.Stage
}

// wireClients attaches the gRPC services and the HTTP routes to the listeners.
func wireClients(c Config, d Deps, fronts []*front, b backend, s services, binding *identity.Binding, probe readProbe) (clientSide, error) {
	side, edge := clientSide{codec: codec.NewCodec()}, probe.edge
	self, err := newLoopback(c, edge, side.codec)
	if err != nil {
		return clientSide{}, err
	}
	side.server = &clientServer{
		fronts: fronts, grpc: attachServers(fronts, c, edge, side.codec), loopback: self, edge: edge, health: s.health.server,
	}
	side.server.auth = newInitialAuth(c, d, fronts, s.auth)
	both := append(servers{self.server}, side.server.grpc...)
	registerServices(both, s)
	locks.Register(both, locks.Deps{Conn: self.conn, Identity: s.auth.Pass, UntilStop: edge.UntilStop})
	healthpb.RegisterHealthServer(both, s.health.server)

	checks := &httpHealth{directory: b.directory, member: binding.Member, configured: c.Member, probe: probe, metrics: newHealthMetrics(d.Metrics)}
	handlers, err := newHTTPHandlers(c, d, self.conn, checks, s.auth, s.unsent)
	if err != nil {
		return clientSide{}, err
	}
	if len(c.ConsoleListen) > 0 {
		handlers.console = newConsole(c, d.Gatherer, self.conn, s.overview, probe, b.proposals)
		side.background = daemon.Stage{handlers.console.Run}
	}
	handlers.attach(fronts, c)
	return side, nil
}

func registerServices(r grpc.ServiceRegistrar, s services) {
	s.kv.Register(r)
	etcdserverpb.RegisterWatchServer(r, s.watch)
	etcdserverpb.RegisterLeaseServer(r, s.lease)
	etcdserverpb.RegisterClusterServer(r, s.members)
	etcdserverpb.RegisterMaintenanceServer(r, s.maintenance)
	etcdserverpb.RegisterAuthServer(r, s.auth)
	gatewaypb.RegisterOverviewServer(r, s.overview)
	gatewaypb.RegisterLoadServer(r, s.load)
	gatewaypb.RegisterUsageServer(r, s.usage)
}

func newHTTPHandlers(c Config, d Deps, conn *grpc.ClientConn, checks httpapi.Checker, users *authn.Guard, unsent *flow.Unsent) (httpHandlers, error) {
	deps := httpapi.Deps{
		Conn:       conn,
		Health:     checks,
		Unsent:     unsent,
		Metrics:    promhttp.InstrumentMetricHandler(d.Metrics, promhttp.HandlerFor(daemon.WithEtcdNames(d.Gatherer), promhttp.HandlerOpts{})),
		NamesUsers: func() bool { return c.TLS.ClientCertAuth && users.Enabled() },
	}
	api, err := httpapi.New(httpapi.Config{
		WithoutJSON: c.WithoutJSON, Profiles: c.Profiles,
		BodyBytesMax:    4*int64(c.RequestBytesMax+requestOverheadBytes)/3 + requestOverheadBytes, // base64
		MessageBytesMax: int64(c.RequestBytesMax + requestOverheadBytes),
		BodyObjectsMax:  1 + 2*kv.OpsInAllMax(c.TxnOpsMax),
		CORS:            c.CORS, HostWhitelist: c.HostWhitelist,
		Version: Version, ClusterVersion: StorageVersion, StorageVersion: StorageVersion,
	}, deps)
	return httpHandlers{api: api, metrics: httpapi.NewMetrics(deps)}, err
}

func newConsole(c Config, metrics prometheus.Gatherer, conn *grpc.ClientConn, summary *overview.Server, probe readProbe, proposals *rpc.Proposals) *console.Console {
	config := console.Config{Writes: c.ConsoleWrites, ValueBytesMax: int64(c.RequestBytesMax), HostWhitelist: c.HostWhitelist}
	return console.New(config, console.Deps{
		Overview: summary, Conn: conn,
		Requests: func() float64 { return sum(metrics, "grpc_server_started_total") },
		Read:     func(ctx context.Context) error { return probe.read(ctx, false) },
		Written: func() console.Written {
			stats := proposals.Stats()
			return console.Written{Count: stats.Ended, Took: stats.Took}
		},
	})
}
