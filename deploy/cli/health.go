package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const (
	// healthRetryPause separates the checks of --wait.
	healthRetryPause = 200 * time.Millisecond
	// healthReasonBytesMax limits the part of an HTTP response that an error quotes.
	healthReasonBytesMax = 1024
)

// healthCommand checks a daemon, or waits for it. Containers need it, because their image has no shell or curl.
func healthCommand() *cobra.Command {
	var files transport.TLSInfo
	var successFile string
	var wait time.Duration
	timeout, pause := 3*time.Second, 30*time.Second
	cmd := &cobra.Command{
		Use:   "health ADDRESS",
		Short: "Check whether a daemon is serving",
		Long: `Calls the gRPC health service (grpc.health.v1) of the daemon at ADDRESS, which has the form host:port.
At the --listen address of a separate daemon, it also warns of each address that the daemon cannot reach.
For an address of the form nats://host:port, it connects to that NATS server instead.
For an http:// URL, such as that of /readyz, it expects the status 200.
The exit status is 0 if the server is serving, and 1 otherwise.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if files.Empty() || strings.HasPrefix(args[0], "http://") {
				trust.WarnUnused(slog.Default(), files, "TLS needs --tls-cert and an address without http://")
			}
			check := func() error { return checkServer(cmd.Context(), args[0], files, timeout) }
			if successFile == "" {
				return checkWithin(wait, check)
			}
			return checkPaced(successFile, pause, func() error { return checkWithin(wait, check) })
		},
	}
	cmd.Flags().DurationVar(&timeout, "timeout", timeout, "maximum time to wait for a response")
	cmd.Flags().DurationVar(&wait, "wait", 0, "time for which a failed check is repeated; 0 checks once")
	cmd.Flags().StringVar(&files.CertFile, "tls-cert", "", "client certificate; empty disables TLS")
	cmd.Flags().StringVar(&files.KeyFile, "tls-key", "", "private key of --tls-cert")
	cmd.Flags().StringVar(&files.TrustedCAFile, "tls-ca", "", "CA certificates that the daemon's certificate is verified against")
	cmd.Flags().StringVar(&successFile, "success-file", "", "file that is created after a successful check and removed after a failed one; empty disables --pause")
	cmd.Flags().DurationVar(&pause, "pause", pause, "time to wait before the check if --success-file exists, which makes frequent checks of a healthy container cheap")
	settings.Needs.Set(cmd.Flags(), "pause", "success-file")
	return cmd
}

// checkWithin repeats check until it succeeds or wait has passed, and returns its last result.
func checkWithin(wait time.Duration, check func() error) error {
	end := time.Now().Add(wait)
	for {
		err := check()
		if err == nil || !time.Now().Before(end) {
			return err
		}
		time.Sleep(healthRetryPause)
	}
}

// checkPaced runs check, after a pause if the previous check has succeeded. Docker waits for one check before it
// schedules the next, so a short interval then applies only while the container is not healthy. Docker's own
// start_interval needs Engine 25, and Compose 1.29 rejects it.
func checkPaced(successFile string, pause time.Duration, check func() error) error {
	info, err := os.Lstat(successFile)
	exists := err == nil
	if exists && (!info.Mode().IsRegular() || info.Size() > 0) {
		return fmt.Errorf("--success-file=%s: the path exists and is not an empty file", successFile)
	}
	if exists {
		time.Sleep(pause)
	}
	switch err := check(); {
	case err != nil && exists:
		return errors.Join(err, os.Remove(successFile))
	case err != nil:
		return err
	}
	return os.WriteFile(successFile, nil, 0o600)
}

func checkServer(ctx context.Context, addr string, files transport.TLSInfo, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var secure *tls.Config
	if !files.Empty() {
		var err error
		secure, _, err = trust.ClientConfig(files, slog.Default())
		if err != nil {
			return fmt.Errorf("--tls-cert=%s: %w", files.CertFile, err)
		}
	}
	switch {
	case strings.HasPrefix(addr, "nats://"):
		return checkNATS(addr, secure, timeout)
	case strings.HasPrefix(addr, "http://"):
		return checkHTTP(ctx, addr)
	}
	return checkHealth(ctx, addr, secure)
}

func checkNATS(url string, secure *tls.Config, timeout time.Duration) error {
	conn, err := nats.Options{Url: url, Secure: secure != nil, TLSConfig: secure, Timeout: timeout}.Connect()
	if err == nil {
		conn.Close()
	}
	return err
}

func checkHTTP(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := new(http.Transport).RoundTrip(req) // without a proxy
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, healthReasonBytesMax)) // the status alone is an answer
		return fmt.Errorf("the server responds with the status %s: %#q", resp.Status, strings.TrimSpace(string(reason)))
	}
	return nil
}

// checkHealth calls the gRPC health service. For a daemon that is serving, it prints the addresses that the daemon cannot reach.
func checkHealth(ctx context.Context, addr string, secure *tls.Config) error {
	creds := insecure.NewCredentials()
	if secure != nil {
		creds = credentials.NewTLS(secure)
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(creds))
	if err != nil {
		return err
	}
	defer conn.Close()
	var trailer metadata.MD
	resp, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
	if err != nil {
		return err
	}
	if resp.Status != healthpb.HealthCheckResponse_SERVING {
		return errors.New("the daemon reports the status " + resp.Status.String())
	}
	for _, detail := range trailer.Get(daemon.UnreachableTrailer) {
		fmt.Fprintln(os.Stderr, "warning: the daemon", keytext.Escape([]byte(detail)))
	}
	return nil
}
