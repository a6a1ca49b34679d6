package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"go.etcd.io/etcd/client/pkg/v3/srv"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/deploy/internal/balancer"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const retryDelayDefault = time.Minute

// balancerCommand has the flags and defaults of "etcd gateway start".
func balancerCommand() *cobra.Command {
	var config balancer.Config
	var endpoints []string
	var discovery srvDiscovery
	var logs daemon.LogFlags
	cmd := &cobra.Command{
		Use:   "balancer",
		Short: "Run a TCP balancer that gives the gateways one address",
		Long: `Forwards each new TCP connection to the next address of --endpoints that accepts it. Host names are
resolved for every connection, and all their addresses are used. TLS passes through. The servers see the
balancer's address instead of the client's. A client waits up to 5 seconds for any server, and at most
16,384 connections are forwarded at a time.

The program also runs this command if it is invoked as "etcd gateway start".`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && args[0] == "start" { // etcd ignores further arguments
				return nil
			}
			return cobra.NoArgs(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			config.Endpoints, err = parseEndpoints(endpoints)
			err = errors.Join(err, logs.Validate())
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return logs.Run(ctx, nil, func(log *slog.Logger) error {
				config.Log = log.With("daemon", "balancer")
				if len(args) > 1 {
					config.Log.Warn(`the arguments after "start" are ignored; separate endpoints with commas`, "count", len(args)-1)
				}
				return runBalancer(ctx, config, discovery)
			})
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&config.Listen, "listen-addr", "127.0.0.1:23790", "host:port on which to accept clients")
	fs.StringSliceVar(&endpoints, "endpoints", []string{"127.0.0.1:2379"}, "comma-separated client addresses of the gateways or members, as host:port or URL")
	fs.DurationVar(&config.RetryDelay, "retry-delay", retryDelayDefault, "time for which an address that has failed is tried only after all others; 0 selects the default")
	fs.StringVar(&discovery.domain, "discovery-srv", "", "domain whose etcd-client SRV records replace --endpoints; they are read at startup, and their weights are ignored")
	fs.StringVar(&discovery.service, "discovery-srv-name", "", "suffix of the service name in the SRV records")
	fs.BoolVar(&discovery.insecure, "insecure-discovery", false, "accept SRV records without verifying that their servers have a certificate for the domain")
	fs.StringVar(&discovery.caFile, "trusted-ca-file", "", "CA certificates that verify the servers of --discovery-srv")
	fs.BoolVar(&config.HealthCheck, "health-check", false, "call a server's gRPC health service, without TLS, before each connection, and prefer the healthy servers"+ownFlagSuffix)
	fs.StringVar(&config.ConsoleListen, "console-listen", "", "host:port whose connections go to the same port at one of the servers, for the console; empty disables it"+ownFlagSuffix)
	fs.StringVar(&config.HealthListen, "health-listen", "", "like --console-listen, for the port of the servers' --listen-metrics-urls, which --health-check then uses; for servers with TLS"+ownFlagSuffix)
	settings.Address.Mark(fs, "endpoints", "listen-addr", "console-listen", "health-listen")
	settings.Needs.Set(fs, "discovery-srv-name", "discovery-srv")
	settings.Needs.Set(fs, "insecure-discovery", "discovery-srv")
	logs.AddFlags(fs, "info")
	return cmd
}

func runBalancer(ctx context.Context, c balancer.Config, discovery srvDiscovery) error {
	if c.RetryDelay < 0 {
		c.Log.Warn("--retry-delay is negative; using the default", "default", retryDelayDefault)
	}
	c.RetryDelay = cmp.Or(max(0, c.RetryDelay), retryDelayDefault)
	discovered, err := discovery.endpoints(c.Log)
	if err != nil {
		return err
	}
	if len(discovered) > 0 {
		c.Endpoints = discovered
	}
	b, err := balancer.New(ctx, c)
	if err != nil {
		return err
	}
	notifier := daemon.NewNotifier(ctx, c.Log)
	defer notifier.Stopping()
	c.Log.Info("ready to proxy client requests", "addr", b.Addr().String()) // scripts wait for this line of etcd
	notifier.Ready()
	return b.Run(ctx)
}

// parseEndpoints returns the host and port of each address or URL. Its error omits a password.
func parseEndpoints(list []string) ([]balancer.Endpoint, error) {
	if len(list) == 0 {
		return nil, errors.New("--endpoints is empty: specify at least one client address")
	}
	var endpoints []balancer.Endpoint
	for _, given := range list {
		addr := given
		if u, err := url.Parse(given); err == nil && u.Host != "" {
			addr = u.Host
		}
		host, port, _ := net.SplitHostPort(addr) // both are empty after an error
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 || host == "" {
			return nil, fmt.Errorf("--endpoints=%s: use host:port, or a URL with a port", keytext.HidePassword(given))
		}
		endpoints = append(endpoints, balancer.Endpoint{Host: host, Port: uint16(n)})
	}
	return endpoints, nil
}

// srvDiscovery holds the flags that select endpoints by SRV records.
type srvDiscovery struct {
	domain, service, caFile string
	insecure                bool
}

// endpoints returns the targets of the records that pass the verification, or nothing without a domain.
func (d srvDiscovery) endpoints(log *slog.Logger) ([]balancer.Endpoint, error) {
	cause := trust.CheckPEM(d.caFile)
	if d.domain == "" || d.insecure {
		cause = errors.New("--trusted-ca-file applies only to --discovery-srv without --insecure-discovery")
	}
	trust.Warn(log, d.caFile, cause)
	if d.domain == "" {
		return nil, nil
	}
	records, err := srv.GetClient("etcd-client", d.domain, d.service)
	if err != nil {
		return nil, fmt.Errorf("--discovery-srv=%s: %w", d.domain, err)
	}
	accepted := records.Endpoints
	if !d.insecure {
		if accepted, err = transport.ValidateSecureEndpoints(transport.TLSInfo{TrustedCAFile: d.caFile, ServerName: d.domain}, accepted); err != nil {
			log.Warn("verifying the servers of some SRV records failed; they are skipped, and --endpoints applies if none remains", "err", err)
		}
	}
	var endpoints []balancer.Endpoint
	for i, r := range records.SRVs {
		if slices.Contains(accepted, records.Endpoints[i]) {
			endpoints = append(endpoints, balancer.Endpoint{Host: r.Target, Port: r.Port, Priority: r.Priority})
		}
	}
	return endpoints, nil
}
