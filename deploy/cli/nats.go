package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/services/bus/natsserver"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// natsCommand is a NATS server for a split cluster on one machine.
func natsCommand() *cobra.Command {
	var listen string
	var tls daemon.TLSFlags
	var logs daemon.LogFlags
	var source *settings.Source
	cmd := &cobra.Command{
		Use:   "nats",
		Short: "Run a NATS server that carries the change feed to the gateways",
		Long: `Runs an embedded NATS server, which carries the change feed from the stores to the gateways. It
stores nothing on disk. "quartet up --split" starts this command. Several of these servers do not form
a NATS cluster, so give all stores and gateways the same one.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			checkListen := func() error {
				_, _, err := splitNATSAddress(listen)
				return err
			}
			if done, err := source.Load(cmd.OutOrStdout(), checkListen, tls.Validate, logs.Validate); done || err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return logs.Run(ctx, source.Again("log-level"), func(log *slog.Logger) error {
				log = log.With("daemon", "nats")
				source.LogWarnings(log)
				return runNATS(ctx, listen, &tls, log)
			})
		},
	}
	source = settings.New("nats", cmd.Flags())
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:4222", "host:port to listen on")
	settings.Address.Mark(cmd.Flags(), "listen")
	tls.AddFlags(cmd.Flags())
	logs.AddFlags(cmd.Flags(), "info")
	return cmd
}

func runNATS(ctx context.Context, listen string, tls *daemon.TLSFlags, log *slog.Logger) error {
	secure, err := tls.Server()
	if err != nil {
		return err
	}
	host, n, err := splitNATSAddress(listen)
	if err != nil {
		return err
	}
	notifier := daemon.NewNotifier(ctx, log)
	defer notifier.Stopping()
	server, err := natsserver.Start(natsserver.Config{Host: host, Port: n, PayloadBytesMax: natsPayloadMax, TLS: secure, Publisher: daemon.RoleStored, Subscriber: daemon.RoleGatewayd, Log: log})
	if err != nil {
		return err
	}
	log.Info("serving", "addr", server.URL())
	if addr, err := net.ResolveTCPAddr("tcp", listen); secure == nil && host != "" && err == nil && !daemon.OnlyHere(addr) { // no host is the loopback
		log.Warn("listening on a non-loopback address without TLS, so any machine can publish and subscribe; set --tls-cert, --tls-key and --tls-ca", "addr", listen)
	}
	notifier.Ready()
	if err := server.Run(ctx); !errors.Is(err, ctx.Err()) {
		return err
	}
	return nil
}

func splitNATSAddress(listen string) (string, int, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", 0, fmt.Errorf("--listen=%s: %w; use host:port", listen, err)
	}
	n, err := strconv.Atoi(port)
	if err != nil || n < 0 || n > 65535 {
		return "", 0, fmt.Errorf("--listen=%s: %q is not a port", listen, port)
	}
	return host, n, nil
}

// natsPayloadMax lets a batch with the largest request through whole.
const natsPayloadMax = 4 << 20
