package gatewayd

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/authn"
	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/feed"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/kv"
	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
	"github.com/quartet-kv/quartet/gatewayd/internal/load"
	"github.com/quartet-kv/quartet/gatewayd/internal/locks"
	"github.com/quartet-kv/quartet/gatewayd/internal/maintenance"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/shed"
	"github.com/quartet-kv/quartet/gatewayd/internal/usage"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/session"
	"github.com/quartet-kv/quartet/services/store"
)

// backend groups the clients of the other daemons while the gateway is constructed. Each component receives only
// the clients that it uses.
type backend struct {
	name      string // of this gateway
	directory *cluster.Directory
	quorum    *rpc.Quorum
	session   *session.Session
	proposals *rpc.Proposals // the session, for client writes
	indexer   *consensus.ReadIndexer
	indexes   *rpc.ReadIndexes // the indexer, for client reads
	reader    *store.Reader
	renewer   *lease.Renewer
	staleness *staleness
}

// services groups the gRPC services while the gateway is constructed.
type services struct {
	auth        *authn.Guard
	cache       *cache.Cache // nil if the cache is disabled
	unsent      *codec.Unsent
	kv          *kv.Server
	watch       *watch.Hub
	lease       *lease.Server
	load        *load.Server
	usage       *usage.Server
	members     *members.Server
	maintenance *maintenance.Server
	overview    *overview.Server
}

// wire constructs a gateway that is bound to id. It starts nothing: the caller runs the returned stages, which
// stop in reverse order.
func wire(c Config, d Deps, directory *cluster.Directory, fronts []*front, selector identity.Selector, id rpc.Identity,
	logs []request.Observer,
) ([]daemon.Stage, readiness, error) {
	b := newBackend(c, d, directory, selector.Gateway.Name, id.MemberID)
	calls := rpc.NewMetrics(d.Metrics, c.ExtensiveMetrics)
	edge := rpc.New(rpc.Config{
		Identity: id, Directory: directory, Quorum: b.quorum, Metrics: calls, StaleTolerable: b.staleness.tolerable,
		RequestTimeout: c.requestTimeout(), ElectionTimeout: c.ElectionTimeout, LearnerWatches: c.LearnerWatches,
	})
	binding := identity.NewBinding(selector, edge, b.reader, c.ElectionTimeout)
	stores := feed.NewStores(directory, binding.Member, b.session.Attached)
	s, err := newServices(c, d, b, edge, binding, stores)
	if err != nil {
		return nil, readiness{}, err
	}
	s.load.Counts = func() (int64, int64) { return clientConns(fronts), s.watch.Watchers() }
	edge.CheckCaller, edge.Observers = s.auth.CheckCaller, append(edge.Observers, logs...)
	changes := feed.New(bus.ReaderConfig{
		ClusterID: id.ClusterID, History: directory.History, Subscriber: d.Bus, Pull: stores.Follow, Applied: directory.Applied, Log: d.Log,
	}, &edge.Floor, feed.Consumers{AuthVersion: s.auth.Heard, DependOn: directory.DependOn, Cache: s.cache, Hub: s.watch})
	registration := identity.NewRegistration(binding, identity.RegistrationConfig{
		TTL: c.RegistrationTTL, RequestTimeout: c.requestTimeout(), Session: b.session, Renew: b.renewer.Renew, Log: d.Log,
		AfterRenewal: s.members.Remember,
		Watchers:     s.watch.Watchers,
	})

	serverCodec := codec.NewCodec()
	self, err := newLoopback(c, edge, serverCodec)
	if err != nil {
		return nil, readiness{}, err
	}
	monitor := newGRPCHealth(b.indexes, c, d.Log)
	monitor.afterFailure = func(ctx context.Context, failing time.Duration) {
		if edge.CutOff() {
			s.watch.Release(ctx, failing)
		}
	}
	shedder := &shed.Shedder{
		Name: b.name, Separate: selector.Gateway.Separate, ConnectionAge: c.ConnectionAgeMax,
		Stores:  shed.Stores{Directory: directory, Member: binding.Member},
		Watches: shed.Streams{Load: s.watch.Watchers, Shed: s.watch.Shed}, KeepAlives: shed.Streams{Load: s.lease.Streams, Shed: s.lease.Shed},
		Serves: monitor.quorum.Load, Connections: edge.Connections.Load, Log: d.Log,
	}
	server := &clientServer{
		fronts: fronts, grpc: attachServers(fronts, c, edge, serverCodec), loopback: self,
		edge: edge, health: monitor.server, waitRegistered: registration.Wait,
	}
	server.auth = newInitialAuth(c, d, fronts, s.auth)
	both := append(servers{self.server}, server.grpc...)
	registerServices(both, s)
	locks.Register(both, locks.Deps{Conn: self.conn, Identity: s.auth.Pass, UntilStop: edge.UntilStop})
	healthpb.RegisterHealthServer(both, monitor.server)
	calls.Expect(self.server.GetServiceInfo())

	probe := readProbe{edge: edge, index: b.indexes, reader: b.reader}
	checks := &httpHealth{directory: directory, member: binding.Member, configured: c.Member, probe: probe, metrics: newHealthMetrics(d.Metrics)}
	handlers, err := newHTTPHandlers(c, d, self.conn, checks, s.auth, s.unsent)
	if err != nil {
		return nil, readiness{}, err
	}
	rollbacks := rollbackCheck{directory: directory, index: b.indexer, served: edge.Floor.Revision, election: c.ElectionTimeout}
	background := daemon.Stage{changes.Run, registration.Run, binding.Run, s.load.Run, rollbacks.run}
	if s.cache != nil {
		background = append(background, s.cache.Run)
	}
	if c.StalenessMax > 0 {
		background = append(background, func(ctx context.Context) error { return b.staleness.run(ctx, b.indexer, s.cache, c.requestTimeout()) })
	}
	if len(c.ConsoleListen) > 0 {
		handlers.console = newConsole(d.Gatherer, self.conn, s.overview, probe, b.proposals)
		background = append(background, handlers.console.Run)
	}
	handlers.attach(fronts, c)

	gatewayMetrics{directory: directory, floor: &edge.Floor, health: monitor, feed: changes, cache: s.cache, renewer: b.renewer}.register(d.Metrics)
	d.Metrics.MustRegister(&memberMetrics{
		directory: directory, edge: edge, proposals: b.proposals, indexer: b.indexer, codec: serverCodec, authRevision: s.auth.Revision,
	})
	d.Metrics.MustRegister(newMemberNames(directory))
	return []daemon.Stage{
		{b.session.Run, b.indexer.Run, b.reader.Run, b.renewer.Run, b.quorum.Run, edge.Watch, s.auth.Run, s.auth.RunRounds, s.auth.RunSharing},
		background,
		{s.watch.Run, server.run, monitor.run, shedder.Run}, // the hub ends its streams while the server waits for them
	}, readiness{probe: probe, authLoaded: server.auth.loaded(), retry: c.ElectionTimeout / 10}, nil
}

func newBackend(c Config, d Deps, directory *cluster.Directory, name string, member uint64) backend {
	shares := c.shares()
	b := backend{
		name:      name,
		directory: directory,
		staleness: &staleness{limit: c.StalenessMax},
		quorum:    rpc.NewQuorum(directory, c.ElectionTimeout),
		session: session.New(session.Config{
			Owner: name, Caller: auth.Anonymous,
			CommandBytesMax: c.RequestBytesMax, InflightBytesMax: int(shares.inflight),
		}, directory, d.Log, d.Metrics),
		indexer: consensus.NewReadIndexer(directory, d.Log),
		reader:  store.NewReader(store.ReaderConfig{Prefer: member}, directory, d.Log),
		renewer: lease.NewRenewer(directory, c.requestTimeout(), d.Log),
	}
	b.proposals = rpc.NewProposals(b.session, b.quorum)
	b.indexes = rpc.NewReadIndexes(b.indexer, b.quorum)
	return b
}

func newServices(c Config, d Deps, b backend, edge *rpc.Edge, binding *identity.Binding, stores *feed.Stores) (s services, err error) {
	shares := c.shares()
	s.maintenance = maintenance.New(maintenance.Deps{
		Edge: edge, Directory: b.directory, Reader: b.reader, Session: b.proposals, Index: b.indexes, LeaderIndex: b.indexer,
		Version: Version, StorageVersion: StorageVersion,
	})
	s.auth = authn.New(authn.Config{JWT: c.jwt, TokenTTL: c.AuthTokenTTL, BcryptCost: c.BcryptCost, CertNames: c.TLS.ClientCertAuth}, authn.Deps{
		Edge: edge, Session: b.proposals, Index: b.indexes, Reader: b.reader, Stores: authn.AllStores{Directory: b.directory}, Log: d.Log,
		DependOn:        b.directory.DependOn,
		LastStoreFenced: func(ctx context.Context) bool { return s.maintenance.LastStoreFenced(ctx) != nil },
	})
	if shares.cache > 0 {
		s.cache = cache.New(cache.Config{Bytes: shares.cache, Prefixes: c.CachePrefixes}, cache.Deps{Scan: b.reader.Scan, MayRead: s.auth.MayRead, Log: d.Log})
	}
	limits := watch.DefaultConfig()
	limits.RingBytesMax, limits.WatcherBytesMax = int(shares.ring), int(shares.watchers)
	limits.RevisionBytesMax = int(max(shares.unsent/int64(limits.HistoryReadersMax), watchRevisionBytesMin))
	limits.ProgressInterval, limits.ProgressOnHandover, limits.RequestBytesMax = c.WatchProgressInterval, c.WatchProgressOnHandover, c.RequestBytesMax
	meter := &load.Meter{}
	edge.Observers = append(edge.Observers, meter.Observe)
	s.watch, err = watch.New(limits, watch.Deps{
		Log: d.Log, Metrics: d.Metrics, Floor: edge.Floor.Revision, History: stores.History, Authorize: s.auth.Watch, Load: meter,
		MayReopen: s.auth.MayWatchAgain, Notes: shed.Stores{Directory: b.directory, Member: binding.Member},
		Header: func(revision int64) *etcdserverpb.ResponseHeader { return edge.Header(revision, 0) },
	})
	if err != nil {
		return services{}, err
	}
	s.unsent = &codec.Unsent{BytesMax: shares.unsent, WaitingBytesMax: shares.waiting / 2, Log: d.Log}
	s.kv = kv.New(kv.Config{RequestBytesMax: c.RequestBytesMax, TxnOpsMax: c.TxnOpsMax, WaitingBytesMax: shares.waiting}, kv.Deps{
		Edge: edge, Session: b.proposals, Index: b.indexes, Reader: b.reader, Cache: s.cache, Unsent: s.unsent,
		WaitCompacted: stores.WaitCompacted, Compacted: s.watch.Compacted, IdentifyCaller: s.auth.IdentifyCaller,
		Supports: func(protocol uint32) bool { return b.directory.View().Supports(protocol) },
	})
	s.lease = lease.New(lease.Deps{
		Edge: edge, Session: b.proposals, Index: b.indexes, Reader: b.reader, Renewer: b.renewer,
		Authorize: s.auth.Lease, MayReopen: s.auth.MayReopen, Quorum: b.quorum, Internal: binding.GatewayLeases, Load: meter,
	}, c.ElectionTimeout)
	s.members = members.New(members.Deps{Edge: edge, Directory: b.directory, Self: binding.Row, Admin: s.auth.Admin, AdaptURLs: c.AdaptClientURLs})
	s.load = &load.Server{Name: b.name, Meter: meter, Directory: b.directory, LateWatchers: s.watch.LateWatchers, Log: d.Log}
	s.overview = &overview.Server{Directory: b.directory, Loads: s.load.GatewayLoads}
	s.usage = &usage.Server{Directory: b.directory, MinRevision: edge.Floor.Revision}
	return s, nil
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

func newHTTPHandlers(c Config, d Deps, conn *grpc.ClientConn, checks httpapi.Checker, users *authn.Guard, unsent *codec.Unsent) (httpHandlers, error) {
	deps := httpapi.Deps{
		Conn:       conn,
		Health:     checks,
		Unsent:     unsent,
		Metrics:    promhttp.InstrumentMetricHandler(d.Metrics, promhttp.HandlerFor(daemon.WithEtcdNames(d.Gatherer), promhttp.HandlerOpts{})),
		NamesUsers: func() bool { return c.TLS.ClientCertAuth && users.Enabled() },
	}
	api, err := httpapi.New(httpapi.Config{
		WithoutJSON: c.WithoutJSON, Profiles: c.Profiles,
		BodyBytesMax:   4*int64(c.RequestBytesMax+requestOverheadBytes)/3 + requestOverheadBytes, // base64
		BodyObjectsMax: 1 + 2*kv.OpsInAllMax(c.TxnOpsMax),
		CORS:           c.CORS, HostWhitelist: c.HostWhitelist,
		Version: Version, ClusterVersion: StorageVersion, StorageVersion: StorageVersion,
	}, deps)
	return httpHandlers{api: api, metrics: httpapi.NewMetrics(deps)}, err
}

func newConsole(metrics prometheus.Gatherer, conn *grpc.ClientConn, summary *overview.Server, probe readProbe, proposals *rpc.Proposals) *console.Console {
	return console.New(console.Deps{
		Overview: summary, Conn: conn,
		Requests: func() float64 { return sum(metrics, "grpc_server_started_total") },
		Read:     func(ctx context.Context) error { return probe.read(ctx, false) },
		Written: func() console.Written {
			stats := proposals.Stats()
			return console.Written{Count: stats.Ended, Took: stats.Took}
		},
	})
}
