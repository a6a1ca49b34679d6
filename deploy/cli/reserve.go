package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// reserveAfterFailure keeps a server from starting empty in the directories that a failed restore or migration was meant
// to fill. The command line may be invalid, and cmd is then the last command that was recognized in it.
func reserveAfterFailure(cmd *cobra.Command, args []string) error {
	flags := scanFlags(args)
	var targets []install.Target
	kind := install.Restore
	misspelled := slices.Contains([]string{"quartet", "snapshot", "backup"}, cmd.Name()) &&
		slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "resto") })
	switch {
	case slices.ContainsFunc([]string{"help", "h", "output", "into"}, flags.has):
	case cmd.Name() == "migrate":
		kind = install.Migration
		for _, dir := range flags["datadir"] {
			targets = append(targets, install.Target{Dir: dir})
		}
	case (cmd.Name() == "restore" || misspelled) && len(args) > 2: // the command's name alone only asks for the usage
		targets = flags.restoreTargets()
	}
	return install.Reserve(filesys.OS(), kind, allinone.MemberDirLayout(), targets...)
}

// scannedFlags has the values that are not empty of each flag, by the flag's name without dashes and underscores.
type scannedFlags map[string][]string

// scanFlags reads a command line that may be invalid. It reads each flag by itself, and never as the value of another flag.
func scanFlags(args []string) scannedFlags {
	flags := scannedFlags{}
	for i, arg := range args {
		flag, value, inline := strings.Cut(arg, "=")
		if !strings.HasPrefix(flag, "-") {
			continue
		}
		if !inline && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
			value = args[i+1]
		}
		name := strings.NewReplacer("-", "", "_", "").Replace(flag)
		flags[name] = slices.DeleteFunc(append(flags[name], value), func(v string) bool { return v == "" })
	}
	return flags
}

func (f scannedFlags) has(name string) bool {
	_, given := f[name]
	return given
}

// restoreTargets returns the directories that a restore names, or else its default directory. For --members, that is the
// directory of "quartet up" itself, because the number may be the mistake.
func (f scannedFlags) restoreTargets() (targets []install.Target) {
	dirs := f["datadir"]
	switch {
	case slices.ContainsFunc([]string{"datadir", "storedir", "consensusdir"}, f.has):
	case len(f["name"]) > 0:
		dirs = []string{f["name"][0] + ".etcd"}
	default:
		dirs = []string{defaultRestoreDir}
	}
	for _, dir := range dirs {
		targets = append(targets, install.Targets(dir)...)
	}
	return append(targets, daemonTargets(f["storedir"], f["consensusdir"])...)
}
