package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/container"
	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/deploy/internal/split"
	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/cpu"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/stored"
)

// Limits of `up`.
const (
	membersMax  = 9
	gatewaysMax = 64
	// readyMax is how long a cluster may take before `up` gives up on it.
	readyMax = 2 * time.Minute
)

// upConfig is the command line of `up`.
type upConfig struct {
	members    int
	gateways   int
	clientAddr string
	console    string
	dataDir    string
	split      bool
	tls        bool
	log        daemon.LogFlags
	memory     allinone.Memory
	// daemons receives the options of allinone.AddUpFlags. With --split, flags tells which of them have been set.
	daemons assembly.Config
	flags   *pflag.FlagSet
	// swaps is true if a store will swap its engine, which takes a time that grows with its data.
	swaps bool
	// resumed is true if the data directory already had a cluster.
	resumed bool
	// private is true in a container of Quartet's image that has a private network.
	private bool
}

func upCommand() *cobra.Command {
	c := upConfig{daemons: assembly.DefaultConfig("")}
	var source *settings.Source
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Run a complete cluster on this machine",
		Long: `Runs a complete cluster in one process. It prints "ready to serve client requests" when a
linearizable read succeeds. Unless auth is enabled, it also waits up to 30 s until all members vote.
The data is kept in --data-dir, and a later start continues with it. Ctrl-C stops the cluster.

In Quartet's container image, the default data directory is /data/quartet-data, unless the working
directory is writable. On a bridge network, the gateways and the console listen on 0.0.0.0 by default,
so that their ports can be published.

With --split, each daemon and a NATS server run as separate processes. The file processes.tsv in the
data directory lists the name, PID, address and command line of each process, and logs/ holds their
output. You can kill, pause and restart these processes manually to test failures.

These processes accept only callers with a certificate from certs/ in the data directory. A daemon that
you add needs the --tls-cert, --tls-key and --tls-ca of its kind, which processes.tsv shows.
Clients need no certificate.`,
		Args: cobra.NoArgs, SuggestFor: []string{"start", "run", "serve", "server"},
		RunE: func(cmd *cobra.Command, _ []string) error {
			c.useImageDefaults()
			if done, err := source.Load(cmd.OutOrStdout(), c.validate); done || err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return c.log.Run(ctx, source.Again("log-level"), func(log *slog.Logger) error {
				source.LogWarnings(log)
				return c.run(ctx, log, cmd.OutOrStdout())
			})
		},
	}
	fs := cmd.Flags()
	c.flags = fs
	source = settings.New("up", fs)
	source.Alone = func() bool { return !c.split }
	fs.IntVar(&c.members, "members", 3, fmt.Sprintf("number of members, 1 to %d", membersMax))
	fs.IntVar(&c.gateways, "gateways", 0, "number of gateways; 0 starts one for each member")
	fs.StringVar(&c.clientAddr, "client-addr", clientDefault, "host:port of the first gateway; the other gateways use the following ports")
	fs.StringVar(&c.console, "console-addr", consoleAuto, "host:port of the web console; auto is "+consoleDefault+" or a free loopback port, and off with --split; empty disables the console")
	fs.StringVar(&c.dataDir, "data-dir", "./quartet-data", "data directory of the cluster")
	fs.BoolVar(&c.tls, "tls", true, "with --split, use mutual TLS between the processes, with certificates that are generated in --data-dir; "+
		"--tls=false lets every local program read and write all data, even with auth")
	fs.BoolVar(&c.split, "split", false, "run each daemon and a NATS server as separate processes")
	settings.Address.Mark(fs, "client-addr", "console-addr")
	settings.EmptyVariable.Mark(fs, "console-addr")
	settings.NeedsIfOn.Set(fs, "tls", "split")
	allinone.AddUpFlags(fs, &c.daemons)
	c.log.AddFlags(fs, "warn")
	c.memory.AddFlags(fs)
	return cmd
}

// useImageDefaults adapts the defaults to Quartet's image. A published port cannot reach a loopback address, so a container
// with a private network listens on all its addresses. Variables and the configuration file are read later, and still apply.
func (c *upConfig) useImageDefaults() {
	if !container.InImage() {
		return
	}
	if !c.flags.Changed("data-dir") {
		c.dataDir = container.DataDir(c.dataDir)
	}
	c.private = container.HasPrivateNetwork()
	if c.private && !c.flags.Changed("client-addr") {
		c.clientAddr = clientInContainer
	}
}

// gatewayCount is one for each member unless told otherwise: clients expect that each can be
// asked.
func (c *upConfig) gatewayCount() int {
	if c.gateways == 0 {
		return c.members
	}
	return c.gateways
}

// validate reports every violation at once.
func (c *upConfig) validate() error {
	var all []error
	if c.members < 1 || c.members > membersMax {
		all = append(all, fmt.Errorf("--members=%d: use 1 to %d, preferably an odd number", c.members, membersMax))
	}
	if c.gateways < 0 || c.gateways > gatewaysMax {
		all = append(all, fmt.Errorf("--gateways=%d: use 0 to %d", c.gateways, gatewaysMax))
	}
	if _, err := allinone.ClientAddresses(c.clientAddr, min(max(c.gatewayCount(), 1), gatewaysMax)); err != nil {
		all = append(all, fmt.Errorf("--client-addr=%s: %w; use host:port", c.clientAddr, err))
	}
	if err := socket.CheckAddress(c.console); err != nil && c.console != consoleAuto && !strings.Contains(c.console, "://") {
		all = append(all, fmt.Errorf("--console-addr=%s: %w; use host:port", c.console, err))
	}
	if line := settings.FileLine(c.flags.Lookup("tls")); c.split && !c.tls && line != "" { // the default that 0.9.0 has printed
		all = append(all, fmt.Errorf("%s: the key tls would let every local program read and write all data, which a file cannot allow; "+
			"delete the key, or start with %s", line, settings.Advice("tls", "false")))
	}
	if c.dataDir == "" {
		all = append(all, errors.New("--data-dir is empty: specify a directory"))
	}
	if err := allinone.MemoryPolicy(c.members, c.gatewayCount()).Check(c.memory.Budget); err != nil {
		all = append(all, fmt.Errorf("--memory-budget=%s: with %d members and %d gateways %w",
			budget.Format(c.memory.Budget), c.members, c.gatewayCount(), err))
	}
	checkCache := c.memory.CheckCache
	if c.split {
		checkCache = c.memory.CheckSeparateCache
	}
	return errors.Join(append(all, c.log.Validate(), c.memory.Validate(), checkCache(max(c.gatewayCount(), 1)), c.validateDaemons())...)
}

// validateDaemons applies the daemons' own checks, so that a wrong value fails before any daemon starts.
func (c *upConfig) validateDaemons() error {
	// The checks get a copy, because --print-config shows the values as they were given.
	d := c.daemons
	d.Locate(assembly.Location{Consensus: "local", Store: "local"}) // required, but not dialed
	etcdflags.NormalizeCompaction(&d.Lease)
	return errors.Join(d.Store.Validate(), d.Lease.Validate(), d.Gateway.Validate())
}

func (c *upConfig) run(ctx context.Context, log *slog.Logger, out io.Writer) error {
	addrs, err := allinone.ClientAddresses(c.clientAddr, c.gatewayCount())
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(c.dataDir)
	if err != nil {
		return err
	}
	if err := c.checkDir(dir); err != nil {
		return err
	}
	if err := c.settlePorts(dir, addrs); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	lock, err := durable.LockFile(filepath.Join(dir, "lock"), 0o600)
	if errors.Is(err, durable.ErrLocked) {
		return fmt.Errorf("--data-dir=%s is in use by another process", dir)
	} else if err != nil {
		return err
	}
	defer lock.Close()
	applyMemory := c.memory.Apply
	if c.split {
		applyMemory = c.memory.ApplySeparate
	}
	applyMemory(c.members, len(addrs), log)
	run, err := c.cluster(dir, addrs, log)
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	go cpu.Measure(ctx)
	notifier := daemon.NewNotifier(ctx, log)
	defer notifier.Stopping()
	g.Go(func() error { return run(ctx) })
	g.Go(func() error {
		readyCtx, cancel := context.WithTimeout(ctx, readyMax)
		defer cancel()
		if c.swaps {
			readyCtx = ctx
		}
		hosts := clientHosts(addrs)
		if err := allinone.WaitReady(readyCtx, hosts); err != nil {
			return unlessStopped(ctx, err)
		}
		if c.log.Text() {
			printBanner(out, hosts)
			fmt.Fprintf(out, "  data       %s\n  console    %s\n", dir, c.consoleURL())
			if c.resumed && c.daemons.Gateway.InitialKeys != "" {
				fmt.Fprintln(out, `  keys       --initial-keys applies only to a new cluster; "quartet keys import" applies a changed file`)
			}
		} else { // in the log's format, because supervisors often merge the two standard streams
			banner := daemon.LogFlags{Format: c.log.Format}
			banner.New(ctx, out, nil).Info(readyMessage, "endpoints", strings.Join(hosts, ","), "data-dir", dir, "console", c.consoleURL())
		}
		notifier.Ready()
		return nil
	})
	return g.Wait()
}

// cluster returns a function that runs the cluster in the requested deployment mode. It fails if dir holds a cluster
// of the other mode.
func (c *upConfig) cluster(dir string, addrs []string, log *slog.Logger) (func(context.Context) error, error) {
	if err := c.remember(dir); err != nil {
		return nil, err
	}
	if warning := etcdflags.NormalizeCompaction(&c.daemons.Lease); warning != "" {
		log.Warn(warning)
	}
	if c.split {
		flags := allinone.SplitArguments(c.flags, c.daemons)
		for role, memory := range c.memory.DaemonFlags(c.members, len(addrs)) {
			flags[role] = append(flags[role], memory...)
		}
		return split.New(split.Config{
			Members: c.members, ClientAddrs: addrs, ConsoleAddr: c.console, DataDir: dir, Engine: c.daemons.Store.Engine,
			LogLevel: c.log.Level, LogFormat: c.log.Format, TLS: c.tls, Log: log, Flags: flags,
		})
	}
	return allinone.NewUp(allinone.UpConfig{
		Members: c.members, ClientAddrs: addrs, ConsoleAddr: c.console, DataDir: dir, Log: log, Daemons: c.daemons, Memory: c.memory,
	})
}

// checkDir refuses a directory that holds other data, in itself or in a member's subdirectory.
func (c *upConfig) checkDir(dir string) error {
	member := allinone.MemberDirLayout()
	layout := datadir.Layout{State: []string{"cluster"}, Scratch: []string{"lock", "certs", "cluster" + durable.TempSuffix}, Subdirs: map[string]datadir.Layout{"m[1-9]": member}}
	if err := layout.Check(dir); err != nil {
		return datadir.AdviseRestore(err, "", "--members", strconv.Itoa(c.members), "--engine", cmp.Or(c.daemons.Store.Engine, stored.EngineBadger))
	}
	for i := 1; i <= c.members; i++ {
		if err := member.Check(filepath.Join(dir, fmt.Sprintf("m%d", i))); err != nil {
			return err
		}
	}
	return nil
}

// checkRestored refuses a first start with more members than `snapshot restore` prepared, or with
// fewer. Members without the snapshot could form a quorum that serves an empty keyspace.
func (c *upConfig) checkRestored(dir string) error {
	restored := 0
	for i := 1; i <= membersMax; i++ {
		if entries, err := datadir.Entries(filepath.Join(dir, fmt.Sprintf("m%d", i))); err != nil {
			return err
		} else if len(entries) > 0 {
			restored++
		}
	}
	if restored > 0 && restored != c.members {
		return fmt.Errorf("--data-dir=%s was restored with --members=%d: start with the same number, or restore into another directory", dir, restored)
	}
	return nil
}

// markerFormat is the content of the file "cluster". Older releases compare the whole text.
const markerFormat = "members=%d engine=%s split=%t\n"

// remember records the settings of the cluster beside its data. It refuses another number of members or another
// deployment mode, because the members' addresses depend on them.
func (c *upConfig) remember(dir string) error {
	path := filepath.Join(dir, "cluster")
	got, err := os.ReadFile(path)
	var members int
	var engine string
	var isSplit bool
	if errors.Is(err, os.ErrNotExist) || err == nil && len(got) == 0 { // empty after a crash during the first start
		err = c.checkRestored(dir)
	} else if err == nil {
		c.resumed = true
		if _, err := fmt.Sscanf(string(got), markerFormat, &members, &engine, &isSplit); err != nil || members != c.members || isSplit != c.split {
			return fmt.Errorf("--data-dir=%s holds a cluster with different settings (%s); start with the same --members and --split, or another directory",
				dir, strings.TrimSpace(string(got)))
		}
	}
	if err != nil {
		return err
	}
	if c.daemons.Store.Engine == "" && engine == stored.EngineMemory { // only the marker shows this engine
		c.daemons.Store.Engine = engine
	}
	for i := c.members; i >= 1; i-- { // the marker names the engine of the first member
		member := c.daemons
		member.SetDataDir(filepath.Join(dir, fmt.Sprintf("m%d", i)))
		var present string
		if engine, present, err = member.Store.ChooseEngine(); err != nil {
			return err
		}
		c.swaps = c.swaps || present != "" && present != engine
	}
	if want := fmt.Sprintf(markerFormat, c.members, engine, c.split); want != string(got) {
		return durable.WriteFile(path, []byte(want), 0o600)
	}
	return nil
}

// readyMessage is etcd's log message, which scripts wait for.
const readyMessage = "ready to serve client requests"

// unlessStopped returns err, or nil if ctx has ended: a stop before the cluster is ready is no failure.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// printBanner prints that the cluster is ready, and its endpoints.
func printBanner(out io.Writer, hosts []string) {
	fmt.Fprintln(out, readyMessage)
	endpoints := keytext.HidePasswords(strings.Join(hosts, ","))
	fmt.Fprintf(out, "  endpoints  %s\n", endpoints)
	fmt.Fprintf(out, "  try        ETCDCTL_API=3 etcdctl --endpoints=%s endpoint status -w table\n", endpoints)
}

// clientHosts is addrs as a client on this machine writes them.
func clientHosts(addrs []string) []string {
	hosts := make([]string, len(addrs))
	for i, a := range addrs {
		host, port, err := net.SplitHostPort(a)
		if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
			a = net.JoinHostPort("127.0.0.1", port)
		}
		hosts[i] = a
	}
	return hosts
}
