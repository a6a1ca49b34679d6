package cli

import (
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/envcheck"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/stored"
)

// etcdVersion is the etcd whose API Quartet speaks.
const etcdVersion = gatewayd.Version

// addCommands adds all commands to root, in the groups that its help shows.
func addCommands(root *cobra.Command) {
	group := func(id, title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title})
		for _, cmd := range commands {
			cmd.GroupID = id
			root.AddCommand(cmd)
		}
	}
	group("cluster", "Cluster Commands:", upCommand(), memberCommand(), migrateCommand())
	group("daemon", "Separate Daemon Commands:", consensusd.CommandWithBackup(openRestoreSource), stored.Command(), leased.Command(), gatewayd.Command(), natsCommand(), balancerCommand())
	group("diagnosis", "Diagnostic Commands:", statusCommand(), topCommand(), usageCommand(), doctorCommand(), healthCommand(), benchCommand())
	group("data", "Data, Backup and Repair Commands:", keysCommand(), snapshotCommand(), backupCommand(), storeCommand(), logCommand())
	checkEnv := envcheck.Command(envcheck.Program{
		Root: command, OpenBackup: openBackup, ExpectBackup: expectBackup, ClientVariables: slices.Collect(maps.Values(clientVariables)),
	})
	root.AddCommand(certsCommand(), replaceTokenKeyCommand(), checkEnv, composeAskCommand(), composeMemberCommand(), composeSetAsideCommand(), manCommand(), versionCommand())
	acceptSpellings(root)
	refuseRepeatedFlags(root)
}

// acceptSpellings applies settings.AcceptSpellings to cmd and all commands below it.
func acceptSpellings(cmd *cobra.Command) {
	settings.AcceptSpellings(cmd.Flags())
	for _, sub := range cmd.Commands() {
		acceptSpellings(sub)
	}
}

// addFormatFlag adds --write-out to a command that prints a table or JSON.
func addFormatFlag(cmd *cobra.Command, format *string) {
	cmd.Flags().StringVarP(format, "write-out", "w", "table", "output format: table or json")
	settings.Caseless.Mark(cmd.Flags(), "write-out")
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the release, and the version of the etcd API",
		Args:  cobra.NoArgs,
		Run:   func(cmd *cobra.Command, _ []string) { fmt.Fprint(cmd.OutOrStdout(), versionText()) },
	}
}
