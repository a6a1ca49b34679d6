package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/keysync"
	"github.com/quartet-kv/quartet/gatewayd"
)

// errKeysDiffer is the only error for which "quartet keys diff" exits with 1.
var errKeysDiffer = errors.New("the cluster differs from the file")

type keysDiffOptions struct {
	client *clientFlags
	prune  []string
}

func keysDiffCommand() *cobra.Command {
	var o keysDiffOptions
	cmd := &cobra.Command{
		Use:   "diff FILE",
		Short: "Show how the cluster differs from a file of keys",
		Long: `Prints what "quartet keys import" would change as a unified diff, and changes nothing. FILE may be - for standard input.
The command reads the file's keys at one revision. Like an import, it skips the keys that have a lease.
The exit status is 0 if no key differs, 1 if a key differs, and 2 for any error.`,
		Args: cobra.ExactArgs(1), RunE: o.run,
	}
	o.client = addClientFlags(cmd.Flags())
	cmd.Flags().StringArrayVar(&o.prune, "prune", nil, "key prefix under which the keys that the file lacks are differences too; can be repeated")
	return cmd
}

func (o *keysDiffOptions) run(cmd *cobra.Command, args []string) error {
	file, err := readFileForPrune(cmd, args[0], o.prune)
	if err != nil {
		return err
	}
	// Neither a failed step of a pipeline nor a misspelled prefix may look like a match.
	if len(file.Entries) == 0 {
		return errors.New("the file has no keys to compare")
	}
	if prefix := prefixWithoutKeys(file, o.prune); prefix != "" {
		return fmt.Errorf("the file has no keys under %q; check the file and the prefix of --prune", prefix)
	}
	var differing int
	err = o.client.withKeysClient(cmd.Context(), func(ctx context.Context, client *clientv3.Client) (err error) {
		differing, err = keysync.Diff(ctx, client, file.Entries, o.prune, cmd.OutOrStdout(), cmd.ErrOrStderr())
		return err
	})
	switch {
	case errors.Is(err, rpctypes.ErrCompacted):
		return fmt.Errorf("%w; repeat the command", err)
	case err == nil && differing > 0:
		return fmt.Errorf("%w in %s", errKeysDiffer, english.Plural(differing, "key", ""))
	}
	return err
}

func keysCheckCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "check FILE",
		Short: "Check a file of keys without a cluster",
		Long: `Reads FILE as "quartet keys import" does, and prints the number of its keys or its first mistake. FILE may be - for standard input.
It warns if the file exceeds the default limits of --initial-keys. It contacts no cluster, so it cannot check permissions or the cluster's own limits.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var raw bytes.Buffer
			file, err := readImportFile(cmd, args[0], &raw)
			if err != nil {
				return err
			}
			if err := gatewayd.CheckInitialKeys(&raw); err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: with the default limits, --initial-keys refuses this file:", err)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "the file is valid, and has %s\n", english.Plural(len(file.Entries), "key", ""))
			return err
		},
	}
}
