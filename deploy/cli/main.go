// Package cli is the command line of the quartet program. "up" runs a complete cluster on one machine, and
// "member" runs one member in place of etcd. Further commands run a single daemon, inspect a running cluster,
// or work on the files of a stopped member.
//
// A program that registers a storage engine and then calls Main is a complete quartet with that engine.
//
// The tests of this package generate the pages flags.md and compatibility.md of docs/reference.
package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/quartet-kv/quartet/deploy/internal/etcdflags"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/keytext"
	"github.com/quartet-kv/quartet/services/lib/settings"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// Main runs the command that os.Args names, and exits the process with the command's status.
func Main() {
	// The image's entry point is this program, so a container's command "etcd ..." or "etcdctl ..." arrives as arguments.
	if len(os.Args) > 1 && isEtcd(os.Args[1]) {
		os.Args = os.Args[1:]
	}
	if len(os.Args) > 1 && filepath.Base(os.Args[1]) == "etcdctl" {
		fmt.Fprintln(os.Stderr, "quartet:", become(os.Args[1:]))
		os.Exit(1)
	}
	encoding.RegisterCompressor(newLimitedCompressor(encoding.GetCompressor(gzip.Name)))
	root := command()
	args := arguments(root, os.Args)
	if asksForVersion(root, args) {
		fmt.Print(root.Version)
		os.Exit(0)
	}
	root.SetArgs(args)
	examineArguments(root, args)
	cmd, err := root.ExecuteC()
	if _, logged := errors.AsType[daemon.LoggedError](err); err != nil && !logged {
		fmt.Fprintf(os.Stderr, "%s: %s\n", root.Name(), keytext.HidePasswords(withHint(cmd, args, settings.WithoutPassword(err)).Error()))
	}
	if err != nil {
		markFailedExport(cmd)
		if err := reserveAfterFailure(cmd, args); err != nil {
			fmt.Fprintf(os.Stderr, "%s: a server may start empty: %s\n", root.Name(), err)
		}
	}
	os.Exit(exitCode(cmd, err))
}

// examineArguments notes the repeated flags of the command that args name. It also removes that command's secrets from
// os.Args, which /debug/vars and /debug/pprof/cmdline serve to everyone.
func examineArguments(root *cobra.Command, args []string) {
	cmd, rest, err := root.Find(args)
	if err == nil {
		settings.NoteRepeatedFlags(cmd.Flags(), rest)
		os.Args = settings.HideArguments(cmd.Flags(), os.Args)
	}
}

// asksForVersion reports whether args give --version to the root command. cobra would print the program's name before
// etcd's line. Only a template can change that, and any template keeps the linker from dropping unused methods.
func asksForVersion(root *cobra.Command, args []string) bool {
	cmd, _, err := root.Find(args)
	if err != nil || cmd != root {
		return false
	}
	var flags pflag.FlagSet
	flags.SetOutput(io.Discard)
	asked := flags.BoolP("version", "v", false, "")
	help := flags.BoolP("help", "h", false, "")
	err = flags.Parse(args)
	return err == nil && *asked && !*help
}

// become replaces the process with the program that argv names. It returns only if that fails.
func become(argv []string) error {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}
	return syscall.Exec(path, argv, os.Environ())
}

func isEtcd(program string) bool { return filepath.Base(program) == "etcd" }

// arguments returns the arguments for root, given the program's name and its arguments. Under the
// name etcd, the program is "quartet member". That command takes its flags in etcd's syntax.
// "etcd gateway start" is "quartet balancer", and its flags may precede the word start.
func arguments(root *cobra.Command, argv []string) []string {
	args := argv[1:]
	if isEtcd(argv[0]) {
		if slices.Contains(args, "start") && args[0] == "gateway" {
			return slices.Concat([]string{"balancer"}, args[1:])
		}
		args = slices.Concat([]string{"member"}, args)
	}
	if len(args) == 0 || args[0] != "member" {
		return args
	}
	member, _, _ := root.Find(args[:1]) // the command exists
	normalized := slices.Concat(args[:1], etcdflags.NormalizeArgs(member.Flags(), args[1:]))
	if cmd, _, _ := root.Find(normalized); cmd != member {
		return args // a subcommand, such as "member add"
	}
	return normalized
}

// exitCode returns the exit status for the result of a command. "quartet member" follows etcd: 2 for
// a command line that cannot be parsed, and 0 for a removed member, which a supervisor must not
// restart. After SIGTERM the status is 0, whereas etcd dies from the signal unless it is process 1.
// "quartet keys diff" follows diff: 1 for a difference, and 2 for any error. Only the subcommands of compose-ask have
// further statuses.
func exitCode(cmd *cobra.Command, err error) int {
	var usage *etcdflags.UsageError
	switch member := cmd.CommandPath() == "quartet member"; {
	case err == nil, member && errors.Is(err, errs.ErrMemberRemoved):
		return 0
	case member && errors.As(err, &usage):
		return 2
	case cmd.CommandPath() == "quartet keys diff" && !errors.Is(err, errKeysDiffer):
		return 2
	case cmd.HasParent() && cmd.Parent().Name() == composeAsk:
		return composeExitCode(err)
	}
	return 1
}

// command returns the root command with all its subcommands.
func command() *cobra.Command {
	root := &cobra.Command{
		Use:   "quartet",
		Short: "A strongly consistent key-value cluster that serves the etcd v3 API",
		Long: `Quartet is a strongly consistent key-value cluster that serves the etcd v3 API.

To try it, run "quartet up" and connect with etcdctl or any other etcd client.
To replace an etcd member, run "quartet member" with etcd's flags.`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Version:       versionText(),

		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			warnOfIgnoredInput(cmd)
			err := checkDefaultEndpoint(cmd, args)
			if err != nil {
				return err
			}
			return promptForPassword(cmd, args)
		},
	}
	addCommands(root)
	addExamples(root)
	addCompletions(root)
	root.SetHelpFunc(printHelp)
	root.InitDefaultCompletionCmd()
	root.InitDefaultHelpCmd()
	for _, cmd := range root.Commands() { // cobra checks the root's own subcommands
		rejectUnknownSubcommands(cmd)
	}
	return root
}

// rejectUnknownSubcommands makes cmd and all commands below it fail for an unknown subcommand.
// By default cobra prints the help and succeeds.
func rejectUnknownSubcommands(cmd *cobra.Command) {
	switch {
	case !cmd.Runnable():
		cmd.Args = cobra.NoArgs
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	case cmd.Name() == "help":
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			topic, rest, err := cmd.Root().Find(args)
			if err != nil || !topic.HasSubCommands() {
				return err
			}
			return cobra.NoArgs(topic, rest)
		}
	}
	for _, sub := range cmd.Commands() {
		rejectUnknownSubcommands(sub)
	}
}

// versionText is what --version prints: etcd's line first, since scripts look
// for it.
func versionText() string {
	return "etcd Version: " + etcdVersion + "\nQuartet Version: " + version.Release + "\nGo Version: " + runtime.Version() +
		"\nGo OS/Arch: " + runtime.GOOS + "/" + runtime.GOARCH + "\n"
}
