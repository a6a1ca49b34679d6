package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// flushIntervalMin limits the number of files that a backup creates.
const flushIntervalMin = 10 * time.Millisecond

// backupRunOptions holds the flags of "backup run".
type backupRunOptions struct {
	backup.Config
	to, metricsListen string
	client            *clientFlags
	password          string
	encryptTo         []string
	skipVerify        bool
	log               daemon.LogFlags
}

func backupRun() *cobra.Command {
	var o backupRunOptions
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Write a cluster's snapshots and changes to a directory or a bucket until stopped",
		Long: `Takes a base snapshot, and then writes every later revision to the target. After a restart, the
command continues where it stopped. If the source has compacted the next revision, was restored, or
is another cluster, the command logs an error and begins a new chain.

The command checks the users and roles every 10 seconds, and saves them if they have changed. For etcd,
it must download a snapshot first. With auth enabled, the command needs the root role.

One process writes to a target, and a second process is refused. After a process was killed, the
next process waits 10 seconds before it takes the target over.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			context.AfterFunc(ctx, stop) // a second signal ends the process at once
			return o.run(ctx, cmd.ErrOrStderr())
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&o.to, "to", "", "target of the backup: "+backupURLForms+" (required)")
	fs.DurationVar(&o.FlushInterval, "flush-interval", time.Second, "interval at which new changes are written to the target")
	fs.DurationVar(&o.BaseInterval, "base-interval", 6*time.Hour, "age of the newest base at which a new base is taken; 0 disables this limit")
	o.BaseBytes = 256 << 20
	budget.SizeVar(fs, &o.BaseBytes, "base-bytes", "compressed bytes of changes after which a new base is taken; 0 disables this limit")
	fs.DurationVar(&o.Retention, "retention", 7*24*time.Hour, "period that stays restorable; older files are deleted; 0 keeps all files")
	fs.StringVar(&o.metricsListen, "metrics-listen", "", "address that serves /metrics, /health and /livez over HTTP; empty disables it")
	fs.StringVar(&o.TempDir, "temp-dir", "", "directory that holds a snapshot and its compressed copy until the upload; the default is $TMPDIR or /tmp")
	fs.StringVar(&o.StatusFile, "status-file", "", "file that records when the backup was last complete, for a gateway's --backup-status-file")
	fs.StringArrayVar(&o.encryptTo, "encrypt-to", nil, "age public key, or file of such keys, to which the backup is encrypted; can be repeated")
	o.client = addClientFlags(fs)
	fs.StringVar(&o.password, "password", "", "password of --user, which is then only the name; $QUARTET_USER keeps a password out of the process list")
	fs.BoolVar(&o.skipVerify, "insecure-skip-tls-verify", false, "connect with TLS, and do not verify the server's certificate")
	o.log.AddFlags(fs, "info")
	return cmd
}

func (o *backupRunOptions) validate() (err error) {
	if o.Recipients, err = loadRecipients(o.encryptTo); err != nil {
		return fmt.Errorf("--encrypt-to: %w", err)
	}
	switch {
	case o.FlushInterval < flushIntervalMin:
		return fmt.Errorf("--flush-interval=%v: must be at least %v", o.FlushInterval, flushIntervalMin)
	case o.BaseInterval < 0:
		return fmt.Errorf("--base-interval=%v: must not be negative", o.BaseInterval)
	case o.BaseBytes < 0:
		return fmt.Errorf("--base-bytes=%d: must not be negative", o.BaseBytes)
	case o.Retention < 0:
		return fmt.Errorf("--retention=%v: must not be negative", o.Retention)
	}
	if o.TempDir == "" {
		o.TempDir = os.TempDir()
	}
	probe, err := os.MkdirTemp(o.TempDir, "quartet-backup-")
	if err != nil {
		return fmt.Errorf("--temp-dir=%s: must be a writable directory: %w", o.TempDir, err)
	}
	return errors.Join(os.Remove(probe), o.log.Validate(), expectBackup(o.StatusFile, true))
}

// expectBackup creates the status file of a wanted backup, unless it exists. The gateways then report a backup that never completes.
func expectBackup(statusFile string, wanted bool) error {
	if statusFile == "" || !wanted {
		return nil
	}
	return filesys.WriteFile(filesys.OS(), statusFile, 0, nil)
}

// clientConfig adds --password and --insecure-skip-tls-verify to the client flags.
func (o *backupRunOptions) clientConfig() (clientv3.Config, error) {
	name := cmp.Or(o.client.user, os.Getenv(clientVariables["user"]))
	if o.password != "" {
		if name == "" {
			return clientv3.Config{}, errors.New("--password requires --user")
		}
		if err := o.client.fs.Set("user", name+":"); err != nil {
			return clientv3.Config{}, err
		}
	}
	c, err := o.client.config()
	if o.password != "" {
		c.Username, c.Password = name, o.password
	}
	if o.skipVerify {
		c.TLS = cmp.Or(c.TLS, &tls.Config{MinVersion: tls.VersionTLS12})
		c.TLS.InsecureSkipVerify = true
		trust.Warn(slog.Default(), o.client.tls.TrustedCAFile, errors.New("--insecure-skip-tls-verify accepts every server"))
	}
	return c, err
}

func (o *backupRunOptions) run(ctx context.Context, logOutput io.Writer) error {
	if err := o.validate(); err != nil {
		return err
	}
	config, err := o.clientConfig()
	if err != nil {
		return err
	}
	target, err := openBackup("--to", o.to)
	if err != nil {
		return err
	}
	log := o.log.New(ctx, logOutput, nil)
	unreachable := func(err error) error {
		if errors.Is(rpctypes.Error(err), rpctypes.ErrAuthFailed) {
			return fmt.Errorf("log in as %s: %w: the cluster has another password, or no such user; a changed setting does not change "+
				"root's password: give the backup the old one, or run `etcdctl user passwd root`", config.Username, rpctypes.ErrAuthFailed)
		}
		return fmt.Errorf("connect to %s: %w", strings.Join(config.Endpoints, ","), withRemedy(err))
	}
	trust.Track(o.client.tls)
	o.client.reloadCAs(&config, log)
	source, err := follow.New(config, log)
	if err != nil {
		return unreachable(err)
	}
	defer source.Close()
	source.HTTPGet = getFromEndpoint
	registry := daemon.NewRegistry()
	writer := backup.NewWriter(o.Config, source, target, log, registry)
	if o.metricsListen != "" {
		listener, err := net.Listen("tcp", o.metricsListen)
		if err != nil {
			return fmt.Errorf("--metrics-listen=%s: %w", o.metricsListen, err)
		}
		server := &http.Server{Handler: backupHandler(writer, registry), ReadHeaderTimeout: askMax}
		defer server.Close()
		go func() { _ = server.Serve(listener) }() // it ends with Close
	}
	if err := checkBackupSource(ctx, source); ctx.Err() != nil {
		return nil
	} else if err != nil {
		return unreachable(err)
	}
	return writer.Run(ctx)
}

// checkBackupSource fails if the source is unreachable or the user lacks the root role. The writer would retry both.
func checkBackupSource(ctx context.Context, source *follow.Source) error {
	ctx, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	return source.CheckAccess(ctx)
}

func backupHandler(writer *backup.Writer, registry *prometheus.Registry) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if err := writer.Health(); err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprintf(w, `{"health":"false","reason":%q}`+"\n", err)
			return
		}
		fmt.Fprintln(w, `{"health":"true","reason":""}`)
	})
	return mux
}
