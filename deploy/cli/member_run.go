package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/restore"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/cpu"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/trace"
	"github.com/quartet-kv/quartet/stored"
)

func openRestoreSource(url string) (consensusd.Backup, error) {
	store, err := openBackup("--restore-from", url)
	return restore.Source{Store: store}, err
}

// newAutoRestore validates --restore-from and --restore-identity-file. It returns nil if url is empty.
func newAutoRestore(url, identityFile string, c etcdflags.Config) (*restore.Auto, error) {
	switch {
	case url == "":
		return nil, nil
	case !c.Consensus.SelfHeal:
		return nil, errors.New("--restore-from requires --self-heal")
	case stored.CheckDurableEngine(c.Store.Engine) != nil:
		return nil, fmt.Errorf("--restore-from requires a durable engine: %w", stored.CheckDurableEngine(c.Store.Engine))
	}
	store, err := openBackup("--restore-from", url)
	identities, identitiesErr := loadIdentities("--restore-identity-file", identityFile)
	return &restore.Auto{Source: restore.Source{Store: store}, Identities: identities, Config: c, RunMember: runOpenMember}, errors.Join(err, identitiesErr)
}

// runMember runs a member until it fails or the process is told to stop. readLevel returns the log
// level after a SIGHUP; it is nil without a configuration file.
func runMember(cmd *cobra.Command, c etcdflags.Config, own allinone.Options, auto *restore.Auto, readLevel func() (string, error)) (err error) {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	outputs := c.Logs.Outputs
	out, err := outputs.Open(cmd.OutOrStdout(), os.Stderr)
	if err != nil {
		return err
	}
	if read := readLevel; read != nil {
		readLevel = func() (string, error) {
			value, err := read()
			return c.Logs.Level(value), err
		}
	}
	flags := daemon.LogFlags{Level: c.LogLevel, Format: c.Logs.Format}
	log, flush := flags.NewQueued(ctx, out, readLevel)
	defer func() {
		if flush() { // closing a stalled file could block too
			_ = out.Close()
		} else if err != nil && outputs.Stderr {
			err = daemon.LoggedError{Err: err} // printing it could keep the process from exiting
		}
	}()
	daemon.SetDefaultLog(log)

	// Supervisors often merge the two standard streams, so plain text on either would corrupt a structured log.
	banner := io.Discard
	if flags.Text() {
		banner = cmd.OutOrStdout()
	}
	err = serveMember(ctx, c, own, auto, log, banner)
	if errors.Is(err, errs.ErrMemberRemoved) {
		log.Warn("the member has been permanently removed from the cluster") // start scripts wait for this line of etcd
	}
	switch {
	case err == nil || ctx.Err() != nil && errors.Is(err, context.Canceled):
		return nil
	case flags.Text() && outputs.OnlyStderr():
		return err
	}
	daemon.LogFatal(log, err)
	if outputs.Stdout || outputs.Stderr {
		return daemon.LoggedError{Err: err}
	}
	return err
}

// serveMember prepares the process and runs the member. auto is nil without --restore-from.
func serveMember(ctx context.Context, c etcdflags.Config, own allinone.Options, auto *restore.Auto, log *slog.Logger, banner io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go cpu.Measure(ctx)
	notifier := daemon.NewNotifier(ctx, log)
	defer notifier.Stopping()
	ctx = notifier.Context(ctx)
	for _, f := range c.WithoutEffect {
		log.Info("flag has no effect", "flag", f)
	}
	for _, warning := range c.Warnings {
		log.Warn(warning)
	}
	if err := allinone.CheckMember(c, own); err != nil {
		return err
	}
	own.Memory.Apply(1, 1, log)
	stopTracing, err := trace.Start(ctx, c.Trace)
	if err != nil {
		return err
	}
	defer daemon.StopTracing(stopTracing)
	if err := c.DiscardIncompleteCertificates(); err != nil {
		return err
	}
	announce := sync.OnceFunc(func() {
		logReady(log, c.Gateway.ClientListen)
		printBanner(banner, c.Gateway.ClientListen)
		notifier.Ready()
	})
	for {
		if auto != nil {
			err = auto.Run(ctx, log, own, announce)
		} else {
			err = openAndRun(ctx, c, own, log, announce)
		}
		// A store whose directory was replaced stays open, so that case needs a new process.
		if !c.Consensus.SelfHeal || !errors.Is(err, cluster.ErrReplaced) || errors.Is(err, datadir.ErrReplaced) {
			return err
		}
		log.Warn("the member restarts its daemons, because they depend on log entries that the cluster no longer has")
		if err := clock.Sleep(ctx, reopenPause); err != nil {
			return err
		}
	}
}

// reopenPause is the pause before a self-healing member opens its data again.
const reopenPause = 250 * time.Millisecond

func openAndRun(ctx context.Context, c etcdflags.Config, own allinone.Options, log *slog.Logger, ready func()) error {
	member, err := allinone.OpenMember(ctx, c, own, log)
	if err != nil {
		return err
	}
	return runOpenMember(ctx, member, ready)
}

// logReady logs the lines with which etcd announces its client URLs. Scripts wait for them.
func logReady(log *slog.Logger, urls []string) {
	log.Info(readyMessage, "endpoints", strings.Join(urls, ","))
	for _, url := range urls {
		scheme, address, _ := strings.Cut(keytext.HidePasswords(url), "://")
		if scheme == "https" || scheme == "unixs" {
			log.Info("serving client traffic securely", "address", address)
		} else {
			log.Info("serving client traffic insecurely; this is strongly discouraged!", "address", address)
		}
	}
}

// runOpenMember runs a member, and calls ready when the member is ready. The wait for a quorum has no limit.
func runOpenMember(ctx context.Context, member *allinone.Member, ready func()) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return member.Run(ctx) })
	g.Go(func() error {
		if err := member.Ready(ctx); err != nil {
			return unlessStopped(ctx, err)
		}
		ready()
		return nil
	})
	return g.Wait()
}
