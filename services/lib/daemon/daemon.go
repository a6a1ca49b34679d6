package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/services/internal/mtls"
	"github.com/quartet-kv/quartet/services/lib/cpu"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trace"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// Service is a daemon's work, without the process around it.
type Service interface {
	// Register adds the gRPC services that the daemon serves to its peers.
	Register(grpc.ServiceRegistrar)
	// Run blocks until ctx ends (and then returns nil) or the daemon cannot go
	// on.
	Run(ctx context.Context) error
}

// healthReporter is a Service whose gRPC health can be NOT_SERVING while it runs.
type healthReporter interface {
	// ReportHealth is called once, before Run. The status is SERVING until the service calls set.
	ReportHealth(set func(serving bool))
}

// UnreachableTrailer is the trailer of a gRPC health response that names the addresses which the daemon cannot reach.
const UnreachableTrailer = "quartet-unreachable-bin"

// healthServer adds UnreachableTrailer for the services that have a method Unreachable.
type healthServer struct {
	*health.Server
	services []Service
}

func (h healthServer) Check(ctx context.Context, r *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	for _, s := range h.services {
		if s, ok := s.(interface{ Unreachable() diagnosis.List }); ok {
			for _, f := range s.Unreachable() {
				_ = grpc.SetTrailer(ctx, metadata.Pairs(UnreachableTrailer, f.Detail)) // it fails only after the call has ended
			}
		}
	}
	return h.Server.Check(ctx, r)
}

// Env is what a process gives to its Service.
type Env struct {
	Log     *slog.Logger
	Metrics prometheus.Registerer
	// Gatherer has what was registered with Metrics.
	Gatherer prometheus.Gatherer
	Dialer   dial.Dialer
	// BusTLS is for the connection to NATS; nil is plaintext.
	BusTLS *tls.Config
	// BusCAs, unless nil, replaces the root CAs of BusTLS in each handshake.
	BusCAs *trust.CAs
}

// Config is a daemon's configuration.
type Config interface {
	AddFlags(*pflag.FlagSet)
	// Validate reports every violation at once, naming flag, value and remedy.
	Validate() error
}

// Limits of a daemon's process.
const (
	metricsReadHeader = 5 * time.Second
	bufferBytes       = 64 << 10
	traceLinger       = time.Second
	// metricsIdleTimeout closes silent connections, which count against the connection limit.
	metricsIdleTimeout = 5 * time.Minute
)

// process is the part of the configuration that every daemon has.
type process struct {
	listen        string
	metricsListen string
	log           LogFlags
	tls           TLSFlags
	trace         trace.Config
}

func (p *process) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&p.listen, "listen", "127.0.0.1:0", "address on which to serve the other daemons, as host:port or unix:path; port 0 selects a free port")
	fs.StringVar(&p.metricsListen, "metrics-listen", "", "address on which to serve /metrics over HTTP; empty disables the metrics server")
	settings.Address.Mark(fs, "listen", "metrics-listen")
	p.log.AddFlags(fs, "info")
	p.tls.AddFlags(fs)
	p.trace.AddFlags(fs)
}

func (p *process) validate() error {
	return errors.Join(checkAddress("listen", p.listen), checkAddress("metrics-listen", p.metricsListen), p.tls.Validate(), p.trace.Validate(), p.log.Validate())
}

func checkAddress(flag, addr string) error {
	err := socket.CheckAddress(addr)
	if err != nil {
		return fmt.Errorf("--%s=%s: %w; use host:port or unix:path", flag, addr, err)
	}
	return nil
}

// dialer reaches other daemons, with TLS if it is configured.
func (p *process) dialer() (*dial.GRPC, error) {
	info := p.tls.info()
	if info == nil {
		return dial.NewGRPC(), nil
	}
	secure, err := dial.WithTLS(*info)
	if err != nil {
		return nil, err
	}
	return dial.NewGRPC(secure), nil
}

// Command is the command line of one daemon. build gets an Env for a process
// of its own.
func Command(name, short string, cfg Config, build func(Env) (Service, error)) *cobra.Command {
	var p process
	var source *settings.Source
	cmd := &cobra.Command{
		Use:   name,
		Short: short,
		Long: short + `.

The daemon runs as a separate process until it receives SIGTERM. A flag that is not set is read from
the environment (--log-level from QUARTET_` + strings.ToUpper(name) + `_LOG_LEVEL), then from --config-file.
SIGHUP reloads the log level from that file.`,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if done, err := source.Load(cmd.OutOrStdout(), p.validate, cfg.Validate); done || err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			p.trace.Service, p.trace.Instance = "quartet", name+" "+p.listen
			return p.log.Run(ctx, source.Again("log-level"), func(log *slog.Logger) error {
				log = log.With("daemon", name)
				source.LogWarnings(log)
				return run(ctx, log, p, build)
			})
		},
	}
	source = settings.New(name, cmd.Flags())
	p.addFlags(cmd.Flags())
	cfg.AddFlags(cmd.Flags())
	settings.AcceptSpellings(cmd.Flags())
	return cmd
}

// Main runs a command, and exits if it fails. Once the flags are parsed, it removes their secrets from os.Args, which
// /debug/vars and /debug/pprof/cmdline serve to everyone.
func Main(cmd *cobra.Command) {
	cobra.OnInitialize(func() { os.Args = settings.HideArguments(cmd.Flags(), os.Args) })
	settings.NoteRepeatedFlags(cmd.Flags(), os.Args[1:])
	if err := cmd.Execute(); err != nil {
		if _, logged := errors.AsType[LoggedError](err); !logged {
			fmt.Fprintf(os.Stderr, "%s: %s\n", cmd.Name(), keytext.HidePasswords(settings.WithoutPassword(err).Error()))
		}
		os.Exit(1)
	}
}

func run(ctx context.Context, log *slog.Logger, p process, build func(Env) (Service, error)) error {
	g, ctx := errgroup.WithContext(ctx)
	go cpu.Measure(ctx)
	notifier := NewNotifier(ctx, log)
	defer notifier.Stopping()
	stop, err := trace.Start(ctx, p.trace)
	if err != nil {
		return err
	}
	defer StopTracing(stop)
	dialer, err := p.dialer()
	if err != nil {
		return err
	}
	defer dialer.Close()
	dialer.Log = log
	registry := NewRegistry()
	busTLS, err := p.tls.Client()
	if err != nil {
		return err
	}
	if busTLS != nil {
		busTLS.VerifyConnection = trust.TrackServer("NATS")
	}
	svc, err := build(Env{BusTLS: busTLS, BusCAs: trust.NewCAs(p.tls.ca, log), Log: log, Metrics: registry, Gatherer: registry, Dialer: dialer})
	if err != nil {
		return err
	}
	if p.metricsListen != "" {
		lis, err := ListenFor(socket.Metrics, p.metricsListen, log)
		if err != nil {
			return err
		}
		g.Go(func() error { return serveMetrics(ctx, lis, registry) })
	}
	g.Go(func() error {
		front := Front{Addr: p.listen, TLS: p.tls.info(), Roles: true}
		lis, err := front.listen(log)
		if err != nil {
			return err
		}
		g.Go(func() error {
			if waiter, ok := svc.(readyWaiter); !ok || waiter.Ready(notifier.Context(ctx)) == nil {
				notifier.Ready()
			}
			return nil
		})
		return serve(ctx, lis, front, log, svc)
	})
	return g.Wait()
}

// readyWaiter is a Service that is not ready as soon as it listens.
type readyWaiter interface {
	// Ready blocks until the service is ready, and fails only when ctx ends.
	Ready(ctx context.Context) error
}

// StopTracing gives what is to be reported yet a moment.
func StopTracing(stop func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), traceLinger)
	defer cancel()
	_ = stop(ctx) // whoever misses a trace sees that the collector does not answer
}

// NewRegistry is a registry with the process' own metrics.
func NewRegistry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), newConnectionMetrics(), newLogMetric())
	r.MustRegister(prometheus.CollectorFunc(collectCertificates))
	return r
}

// NewServer is a gRPC server as daemons serve each other with.
func NewServer(extra ...grpc.ServerOption) *grpc.Server {
	return grpc.NewServer(append([]grpc.ServerOption{
		grpc.Creds(Handshaken()),
		grpc.ForceServerCodecV2(dial.Codec()),
		grpc.ConnectionTimeout(mtls.HandshakeTimeout),
		grpc.MaxRecvMsgSize(dial.MessageBytesMax),
		grpc.MaxSendMsgSize(dial.MessageBytesMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
		grpc.ReadBufferSize(bufferBytes),
		grpc.WriteBufferSize(bufferBytes),
		grpc.StaticStreamWindowSize(dial.RequestWindowBytes),
		grpc.StaticConnWindowSize(dial.RequestWindowBytes),
	}, extra...)...)
}

// Serve registers the services on one gRPC server and runs them until ctx ends
// or one of them fails.
func Serve(ctx context.Context, front Front, log *slog.Logger, services ...Service) error {
	lis, err := front.listen(log)
	if err != nil {
		return err
	}
	return serve(ctx, lis, front, log, services...)
}

func serve(ctx context.Context, lis net.Listener, front Front, log *slog.Logger, services ...Service) error {
	server := NewServer(front.serverOptions()...)
	state := health.NewServer()
	healthpb.RegisterHealthServer(server, healthServer{state, services})
	for _, s := range services {
		s.Register(server)
		if r, ok := s.(healthReporter); ok {
			r.ReportHealth(func(serving bool) {
				status := healthpb.HealthCheckResponse_NOT_SERVING
				if serving {
					status = healthpb.HealthCheckResponse_SERVING
				}
				state.SetServingStatus("", status)
			})
		}
	}
	g, runCtx := errgroup.WithContext(ctx)
	for _, s := range services {
		g.Go(func() error { return s.Run(runCtx) })
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(lis) }()
	g.Go(func() error {
		select {
		case err := <-served:
			return fmt.Errorf("serve %s: %w", lis.Addr(), err)
		case <-runCtx.Done():
			return nil
		}
	})
	log.Info("serving", "addr", lis.Addr().String(), "tls", front.TLS != nil)
	if front.TLS == nil && !front.PlaintextExpected && !OnlyHere(lis.Addr()) {
		log.Warn("listening on a non-loopback address without TLS or authentication; set --tls-cert, --tls-key and --tls-ca", "addr", lis.Addr().String())
	}
	err := g.Wait()
	state.Shutdown()
	// The services have stopped, so calls in flight can only fail.
	server.Stop()
	return err
}

// OnlyHere tells whether an address is reached from this machine alone.
func OnlyHere(a net.Addr) bool {
	tcp, ok := a.(*net.TCPAddr)
	return !ok || tcp.IP.IsLoopback()
}

// ListenFor opens host:port or unix:path with the connection limit of the given kind.
func ListenFor(kind socket.Kind, addr string, log *slog.Logger) (net.Listener, error) {
	lis, err := socket.ListenFor(kind, addr, log)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, err)
	}
	return lis, nil
}

func serveMetrics(ctx context.Context, lis net.Listener, registry *prometheus.Registry) error {
	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.HandlerFor(WithEtcdNames(registry), promhttp.HandlerOpts{}))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: metricsReadHeader, IdleTimeout: metricsIdleTimeout}
	stop := context.AfterFunc(ctx, func() { server.Close() })
	defer stop()
	if err := server.Serve(lis); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve metrics: %w", err)
	}
	return nil
}
