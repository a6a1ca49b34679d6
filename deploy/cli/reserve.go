package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/deploy/internal/allinone"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// reserveNamedDirectories keeps a server from starting empty in the directories that a failed restore or migration names.
// The command line may be invalid, so each flag is read by itself, and never as the value of another flag.
func reserveNamedDirectories(cmd *cobra.Command, args []string) error {
	kind := install.Restore
	naming := []string{"data-dir", "store-dir", "consensus-dir", "name", "members"}
	if cmd.Name() == "migrate" {
		kind = install.Migration
		naming = []string{"data-dir"}
	} else if cmd.Name() != "restore" {
		return nil
	}
	var o restoreOptions
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	o.addFlags(fs)
	var dataDirs []string
	for i, arg := range args {
		flag, value, inline := strings.Cut(arg, "=")
		if !inline && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
			value = args[i+1]
		}
		switch name := strings.TrimLeft(flag, "-"); {
		case name == flag:
		case name == "help", name == "h":
			return nil
		case name == "members" && (fs.Set(name, value) != nil || o.members < 0):
			_ = fs.Set(name, "1") // every cluster of "quartet up" has the first member
		case value != "" && fs.Set(name, value) == nil && name == "data-dir":
			dataDirs = append(dataDirs, value)
		}
	}
	if !slices.ContainsFunc(naming, fs.Changed) {
		return nil
	}
	_, targets := o.targets(fs)
	for _, o.dir = range dataDirs { // the flag may be repeated
		_, more := o.targets(fs)
		targets = append(targets, more...)
	}
	return install.Reserve(filesys.OS(), kind, allinone.MemberDirLayout(), targets...)
}
