package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/bar"
	"github.com/quartet-kv/quartet/deploy/internal/keysync"
	"github.com/quartet-kv/quartet/deploy/internal/migrate"
	"github.com/quartet-kv/quartet/services/lib/keyfile"
)

func keysCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "keys", Short: "Export, import and compare keys as text, in Quartet or etcd"}
	cmd.AddCommand(keysExportCommand(), keysImportCommand(), keysDiffCommand(), keysCheckCommand())
	return cmd
}

func keysExportCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Print keys and values as YAML",
		Long: `Prints the keys under PREFIX, or all keys, at one revision, as a flat YAML map that "quartet keys import" reads.
Keys that have a lease are left out. The first and the last line are comments, by which an import detects a cut file.`,
		Args: cobra.MaximumNArgs(1),
	}
	flags := addClientFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var n keysync.Exported
		err := flags.withKeysClient(cmd.Context(), func(ctx context.Context, client *clientv3.Client) (err error) {
			n, err = keysync.Export(ctx, client, strings.Join(args, ""), cmd.OutOrStdout())
			return err
		})
		if errors.Is(err, rpctypes.ErrCompacted) {
			err = fmt.Errorf("%w; repeat the export", err)
		} else if errors.Is(err, context.Canceled) {
			err = errors.New("interrupted")
		}
		if err != nil {
			return err
		}
		noteLeased(cmd.ErrOrStderr(), int(n.Leased))
		if n.Keys == 0 {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning: there are no keys to export")
		}
		if n.Size > keyfile.SizeMax {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: an import accepts at most %d MiB, and this file counts as %.1f MiB; export smaller prefixes, or save a snapshot\n",
				keyfile.SizeMax>>20, float64(n.Size)/(1<<20))
		}
		return nil
	}
	return cmd
}

// markFailedExport ends the output with a line that an import refuses, if the failed command is an export. Even an empty
// output would otherwise be a valid file.
func markFailedExport(cmd *cobra.Command) {
	if cmd.CommandPath() == "quartet keys export" {
		fmt.Fprintln(cmd.OutOrStdout(), keyfile.Incomplete)
	}
}

func noteLeased(messages io.Writer, keys int) {
	if keys > 0 {
		fmt.Fprintf(messages, "left out %s with a lease\n", english.Plural(keys, "key", ""))
	}
}

type keysImportOptions struct {
	client *clientFlags
	prune  []string
	dryRun bool
}

func keysImportCommand() *cobra.Command {
	var o keysImportOptions
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Import keys from a YAML or JSON file",
		Long: `Reads a flat YAML or JSON map of keys to values, or the output of "etcdctl get -w json". FILE may be - for standard input.
The command checks the whole file, and then writes only the keys that differ. It never changes a key that has a lease.
Changes that fit into one transaction are atomic. If a larger import fails, repeat the command to finish it.`,
		Args: cobra.ExactArgs(1), RunE: o.run,
	}
	o.client = addClientFlags(cmd.Flags())
	cmd.Flags().StringArrayVar(&o.prune, "prune", nil, "key prefix under which the keys that the file lacks are deleted; can be repeated")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list the changes and make none")
	return cmd
}

func (o *keysImportOptions) run(cmd *cobra.Command, args []string) error {
	file, err := readFileForPrune(cmd, args[0], o.prune)
	if err != nil {
		return err
	}
	if prefix := prefixWithoutKeys(file, o.prune); prefix != "" {
		return fmt.Errorf(`nothing was changed: the file has no keys under %q, so --prune would delete the whole prefix; `+
			`check the file and the prefix, or empty the prefix with "etcdctl del --prefix" and import without --prune`, prefix)
	}
	progress := bar.New(cmd.ErrOrStderr())
	m := keysync.Import{Progress: progress.Report, Warnings: cmd.ErrOrStderr()}
	err = o.client.withKeysClient(cmd.Context(), func(ctx context.Context, client *clientv3.Client) error {
		defer progress.Clear()
		m.Client = client
		err := m.Plan(ctx, file.Entries, o.prune)
		if err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		if o.dryRun {
			return nil
		}
		return m.Apply(ctx)
	})
	if err != nil {
		return err
	}
	summary := "%d created, %d updated, %d deleted, %d unchanged, %d skipped\n"
	if o.dryRun {
		summary = "dry run: %d to create, %d to update, %d to delete, %d unchanged, %d skipped\n"
	}
	n := m.Report(cmd.OutOrStdout(), o.dryRun)
	_, err = fmt.Fprintf(cmd.OutOrStdout(), summary, n.Create, n.Update, n.Delete, n.Equal, n.Skip)
	return err
}

// prefixWithoutKeys returns the first prefix under which the file has no key, or "" if there is no such prefix.
func prefixWithoutKeys(file keyfile.File, prefixes []string) string {
	for _, prefix := range prefixes {
		if !slices.ContainsFunc(file.Entries, func(e keyfile.Entry) bool { return strings.HasPrefix(e.Key, prefix) }) {
			return prefix
		}
	}
	return ""
}

// readFileForPrune reads the file of an import or a diff. It first refuses each --prune that lacks its prefix.
func readFileForPrune(cmd *cobra.Command, path string, prune []string) (file keyfile.File, err error) {
	if slices.Contains(prune, "") {
		return file, errors.New("--prune is empty: specify the prefix under which keys may be deleted")
	}
	if slices.ContainsFunc(prune, func(prefix string) bool { return strings.HasPrefix(prefix, "--") }) { // a --dry-run would have no effect
		return file, errors.New("--prune is followed by another flag: specify the prefix under which keys may be deleted")
	}
	return readImportFile(cmd, path, io.Discard)
}

// readImportFile reads the file at path, or the standard input if path is "-", and copies its bytes to raw. It reports the
// keys that are left out because they have a lease.
func readImportFile(cmd *cobra.Command, path string, raw io.Writer) (keyfile.File, error) {
	name, in := "standard input", cmd.InOrStdin()
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return keyfile.File{}, err
		}
		defer f.Close()
		name, in = path, f
	}
	file, err := keyfile.Read(io.TeeReader(in, raw))
	if err != nil {
		return file, fmt.Errorf("%s: %w", name, err)
	}
	noteLeased(cmd.ErrOrStderr(), file.Leased)
	return file, nil
}

// withKeysClient calls run with a client for many requests, and with a context that the first Ctrl-C ends.
// It fails soon if no endpoint responds, whereas run waits for the end of an outage.
func (f *clientFlags) withKeysClient(ctx context.Context, run func(context.Context, *clientv3.Client) error) error {
	c, err := f.config()
	if err != nil {
		return err
	}
	c.MaxCallSendMsgSize, c.MaxCallRecvMsgSize = keysync.ResponseBytesMax, keysync.ResponseBytesMax
	c.DialKeepAliveTime, c.DialKeepAliveTimeout = askMax, askMax // the client must leave an endpoint that has frozen
	client, err := dialCluster(c)
	if err != nil {
		return err
	}
	defer client.Close()
	first, cancel := context.WithTimeout(ctx, askMax)
	defer cancel()
	_, err = client.Get(first, "health", clientv3.WithSerializable(), clientv3.WithCountOnly())
	if migrate.IsUnavailable(err) {
		return fmt.Errorf("connect to %s: %w", strings.Join(c.Endpoints, ","), explainOutage(c, err))
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	return run(clientv3.WithRequireLeader(ctx), client) // a member without a leader then refuses at once
}
