package etcdflags

import (
	"strings"

	"github.com/spf13/pflag"
)

// NormalizeArgs translates arguments from the syntax of Go's flag package, which etcd uses, to that
// of pflag. A flag may have one dash or two. Each flag of fs is joined with its value, so that
// no value is taken for a subcommand.
func NormalizeArgs(fs *pflag.FlagSet, args []string) []string {
	var out []string
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if arg == "--" || arg == "-" || !strings.HasPrefix(arg, "-") {
			return append(out, args[i:]...) // the flags end here
		}
		arg = strings.TrimPrefix(arg[1:], "-")
		name, _, hasValue := strings.Cut(arg, "=")
		if name == "h" {
			arg = "help" + arg[1:]
		}
		if set := fs.Lookup(name); set != nil && set.NoOptDefVal == "" && !hasValue && i+1 < len(args) {
			i++
			arg += "=" + args[i]
		}
		out = append(out, "--"+arg)
	}
	return out
}
