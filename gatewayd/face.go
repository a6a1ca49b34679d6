package gatewayd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/authn"
	"github.com/quartet-kv/quartet/gatewayd/internal/cache"
	"github.com/quartet-kv/quartet/gatewayd/internal/codec"
	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/kv"
	"github.com/quartet-kv/quartet/gatewayd/internal/lease"
	"github.com/quartet-kv/quartet/gatewayd/internal/locks"
	"github.com/quartet-kv/quartet/gatewayd/internal/maintenance"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/overview"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/gatewayd/internal/watch"
	"github.com/quartet-kv/quartet/proto/buspb"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/bus"
	"github.com/quartet-kv/quartet/services/bus/follow"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/logid"
	"github.com/quartet-kv/quartet/services/session"
	"github.com/quartet-kv/quartet/services/store"
)

// face is a gateway that knows whom it speaks for: the circle's clients and the
// services on them.
type face struct {
	log       *slog.Logger
	directory *cluster.Directory
	election  time.Duration
	// identify finds another member to speak for; moved has a token when one was
	// found.
	identify func(ctx context.Context) (rpc.Identity, error)
	moved    chan struct{}
	wanted   string // the member that was configured, if any

	session *session.Session
	// proposals is the session as clients' writes use it.
	proposals *proposals
	quorum    *quorum
	index     *indexes
	reader    *store.Reader
	detour    atomic.Pointer[detour] // of history
	renewer   *lease.Renewer
	// row is what lists say of the gateway when it speaks for a member; listed closes
	// once they do.
	row         func(member uint64) *logpb.Gateway
	listed      chan struct{}
	listedOnce  sync.Once
	edge        *rpc.Edge
	maintenance *maintenance.Server
	guard       *authn.Guard
	hub         *watch.Hub
	cache       *cache.Cache // nil without a budget
	members     *members.Server
	overview    *overview.Server
	console     *console.Console // nil unless somebody listens for it
	news        *bus.Reader
	server      *grpc.Server
	codec       codec.Codec
	self        *self
	fronts      []*front
	health      *health.Server
	quorate     atomic.Bool // what health says

	// watchMetrics are the hub's alone, and so cheap to read.
	watchMetrics *prometheus.Registry

	registrationTTL time.Duration
}

func (g *Gatewayd) newFace(id rpc.Identity) (_ *face, err error) {
	c, shares := g.config, g.config.shares()
	f := &face{log: g.log, directory: g.directory, election: c.ElectionTimeout, identify: g.identifyAnew, moved: make(chan struct{}, 1), wanted: c.Member, fronts: g.fronts, row: g.self, listed: make(chan struct{})}
	f.registrationTTL = cmp.Or(c.RegistrationTTL, registrationTTLDefault)
	calls := rpc.NewMetrics(g.deps.Metrics, c.ExtensiveMetrics)
	f.edge = rpc.New(rpc.Config{
		Identity: id, Directory: g.directory,
		RequestTimeout: c.requestTimeout(), ElectionTimeout: c.ElectionTimeout, LearnerWatches: c.LearnerWatches,
		Metrics: calls,
	})
	f.session = session.New(session.Config{
		Owner: g.name, Caller: auth.Anonymous,
		CommandBytesMax: c.RequestBytesMax, QueueBytesMax: int(shares.queued), InflightBytesMax: int(shares.inflight),
	}, g.directory, g.log, g.deps.Metrics)
	f.quorum = &quorum{directory: g.directory, election: c.ElectionTimeout}
	f.proposals = &proposals{Session: f.session, quorum: f.quorum}
	f.index = &indexes{consensus.NewReadIndexer(g.directory, g.log), f.quorum}
	f.reader = store.NewReader(store.ReaderConfig{Prefer: id.MemberID}, g.directory, g.log)
	f.guard = authn.New(authn.Config{
		JWT: c.jwt, TokenTTL: c.AuthTokenTTL, BcryptCost: c.BcryptCost, CertNames: c.TLS.ClientCertAuth,
	}, authn.Deps{Edge: f.edge, Session: f.proposals, Index: f.index, Reader: f.reader, Stores: authn.AllStores{Directory: g.directory}, Log: g.log})
	f.maintenance = maintenance.New(maintenance.Deps{
		Edge: f.edge, Directory: g.directory, Reader: f.reader, Session: f.proposals, Index: f.index, Version: Version, StorageVersion: StorageVersion,
	})
	f.edge.Admit = f.admit
	f.renewer = lease.NewRenewer(g.directory, c.requestTimeout(), g.log)
	if shares.cache > 0 {
		f.cache = cache.New(cache.Config{Bytes: shares.cache, Prefixes: c.CachePrefixes}, cache.Deps{Scan: f.reader.Scan, MayRead: f.guard.MayRead, Log: g.log})
	}
	if err := f.newWatch(g, id); err != nil {
		return nil, err
	}
	f.codec = codec.NewCodec()
	if f.self, err = newSelf(c, f.edge, f.codec); err != nil {
		return nil, err
	}
	f.newServer(g)
	calls.Expect(f.server.GetServiceInfo())
	if err := f.newWeb(g); err != nil {
		return nil, err
	}
	f.relayGRPC(c)
	registerMetrics(g.deps.Metrics, f)
	return f, nil
}

func (f *face) newWatch(g *Gatewayd, id rpc.Identity) (err error) {
	c, shares := watch.DefaultConfig(), g.config.shares()
	c.RingBytesMax, c.WatcherBytesMax = int(shares.ring), int(shares.watchers)
	c.ProgressInterval = g.config.WatchProgressInterval
	c.RequestBytesMax = g.config.RequestBytesMax
	f.watchMetrics = prometheus.NewRegistry()
	f.hub, err = watch.New(c, watch.Deps{
		Log:       g.log,
		Metrics:   f.watchMetrics,
		Header:    func(revision int64) *etcdserverpb.ResponseHeader { return f.edge.Header(revision, 0) },
		Floor:     f.edge.Floor.Revision,
		History:   f.history,
		Authorize: f.guard.Watch,
	})
	if err != nil {
		return err
	}
	g.deps.Metrics.MustRegister(f.watchMetrics)
	subscriber := g.deps.Bus
	if subscriber == nil {
		subscriber = follow.New(f.follow, bus.QueueLimits{})
	}
	f.news = bus.NewReader(bus.ReaderConfig{ClusterID: id.ClusterID, History: f.directory.History, Subscriber: subscriber, Pull: f.follow, Applied: f.directory.Applied, Log: g.log})
	return nil
}

// newServer registers every service on a gRPC server for clients, and on the own one.
func (f *face) newServer(g *Gatewayd) {
	f.server = newServer(g.config, f.edge, f.codec, streamWorkers)
	both := servers{f.server, f.self.server}
	kv.New(kv.Config{RequestBytesMax: g.config.RequestBytesMax, TxnOpsMax: g.config.TxnOpsMax, UnsentBytesMax: g.config.shares().unsent}, kv.Deps{
		Edge: f.edge, Session: f.proposals, Index: f.index, Reader: f.reader, WaitCompacted: f.waitCompacted, Cache: f.cache,
		Admit: f.guard.AdmitKeys, Compacted: f.hub.Compacted,
	}).Register(both)
	etcdserverpb.RegisterWatchServer(both, f.hub)
	etcdserverpb.RegisterLeaseServer(both, lease.New(lease.Deps{
		Edge: f.edge, Session: f.proposals, Index: f.index, Reader: f.reader, Renewer: f.renewer, Authorize: f.admitLease, Internal: f.gatewayLeases,
	}, g.config.ElectionTimeout))
	f.members = members.New(members.Deps{
		Edge: f.edge, Directory: g.directory, Self: func() *logpb.Gateway { return f.row(f.member()) }, Admin: f.guard.Admin,
	})
	etcdserverpb.RegisterClusterServer(both, f.members)
	etcdserverpb.RegisterMaintenanceServer(both, f.maintenance)
	locks.Register(both, locks.Deps{Conn: f.self.conn, Identity: f.guard.Pass, UntilStop: f.edge.UntilStop})
	etcdserverpb.RegisterAuthServer(both, f.guard)
	f.overview = &overview.Server{Directory: g.directory}
	gatewaypb.RegisterOverviewServer(both, f.overview)
	f.health = health.NewServer()
	f.health.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	healthpb.RegisterHealthServer(both, f.health)
}

// member is whom the gateway speaks for.
func (f *face) member() uint64 { return f.edge.Identity().MemberID }

// gatewayLeases are those that gateways are listed under.
func (f *face) gatewayLeases(ctx context.Context) ([]int64, error) {
	status, err := members.StoreStatus(ctx, f.directory, f.member())
	if err != nil {
		return nil, err
	}
	ids := make([]int64, len(status.Gateways))
	for i, g := range status.Gateways {
		ids[i] = g.Lease
	}
	return ids, nil
}

func (f *face) run(ctx context.Context) error {
	return daemon.RunStages(ctx,
		daemon.Stage{f.session.Run, f.index.Run, f.reader.Run, f.renewer.Run, f.edge.Watch, f.guard.Run, f.guard.RunRounds, f.guard.RunSharing, f.quorum.Run},
		daemon.Stage{f.readNews, f.announce, f.followMember, f.runCache, f.runConsole},
		daemon.Stage{
			f.hub.Run, // ends its streams while the server waits for them
			f.serve,
			f.watchHealth,
		},
	)
}

// ready returns when a client's linearizable read works.
func (f *face) ready(ctx context.Context) error {
	select {
	case <-f.guard.Loaded():
	case <-ctx.Done():
		return fmt.Errorf("no store has said yet who may do what: %w", ctx.Err())
	}
	for {
		err := f.read(ctx, false)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(f.election / 10):
		case <-ctx.Done():
			return fmt.Errorf("no linearizable read yet: %w", err)
		}
	}
}

// read reads a key, with nobody's permission.
func (f *face) read(ctx context.Context, serializable bool) error {
	var at logid.ID
	if !serializable {
		var err error
		if at, _, err = f.index.Wait(ctx); err != nil {
			return err
		}
	}
	return f.edge.Reach(ctx, f.reader, at)
}

// feedListener is who hears the news: users and cache before the hub, so that who was
// told of an event can read it.
type feedListener struct {
	*watch.Hub
	guard *authn.Guard
	cache *cache.Cache
	floor *rpc.Floor
	epoch logid.Epoch // of the last news,
	heard int64       // and its revision
}

func (l *feedListener) Accept(ctx context.Context, b *buspb.Batch) error {
	l.heard = b.Revision
	l.guard.Heard(b.AuthRevision)
	if l.cache != nil {
		if err := l.cache.Accept(b); err != nil {
			return err
		}
	}
	return l.Hub.Accept(ctx, b)
}

func (l *feedListener) Reset(ctx context.Context, p bus.Position) error {
	// Reads would wait for revisions that are gone, and look healthy meanwhile.
	if floor := l.floor.Revision(); p.At.Epoch > l.epoch && p.Revision < min(floor, l.heard) {
		return fmt.Errorf("the cluster was restored or recovered at revision %d, and this gateway has answered at %d: start it again", p.Revision, floor)
	}
	l.epoch, l.heard = p.At.Epoch, p.Revision
	l.guard.Heard(p.AuthRevision)
	if l.cache != nil {
		l.cache.Reset(p)
	}
	return l.Hub.Reset(ctx, p)
}

func (f *face) runConsole(ctx context.Context) error {
	if f.console == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.console.Run(ctx)
}

func (f *face) runCache(ctx context.Context) error {
	if f.cache == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.cache.Run(ctx)
}

// readNews feeds the hub. A hub that has stopped is not a failure of the news.
func (f *face) readNews(ctx context.Context) error {
	err := f.news.Run(ctx, &feedListener{Hub: f.hub, guard: f.guard, cache: f.cache, floor: &f.edge.Floor})
	if errors.Is(err, rpctypes.ErrGRPCStopped) { // the hub stops first
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
