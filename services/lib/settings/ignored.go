package settings

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

var (
	// foreignVariable matches the variables that are no setting of a server, but are often in its environment: those
	// that Kubernetes injects for a service, those of the client commands, and those of Quartet's tests.
	foreignVariable = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)\w*)?)$|` +
		`^QUARTET_(ENDPOINTS|CACERT|CERT|KEY|USER|TESTS|BINARY)$`)
	// serverPrefix matches the beginning of a variable that is meant for one of the servers.
	serverPrefix = regexp.MustCompile(`^QUARTET_(MEMBER|` + strings.ToUpper(strings.Join(Commands, "|")) + `)_`)
)

// IgnoredVariables returns a warning for each variable of env that begins with QUARTET_ or ETCD_, and is not among those
// that a server reads. A warning shows no value, because any value may be a password.
func IgnoredVariables(env map[string]string, read []string) (warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(env)) {
		setting := settingOf(name)
		if setting == "" || slices.Contains(read, name) || foreignVariable.MatchString(name) {
			continue
		}
		warning := fmt.Sprintf("environment variable %s is ignored, because this command does not read it", name)
		i := slices.IndexFunc(read, func(variable string) bool { return settingOf(variable) == setting })
		if i >= 0 {
			warning += "; use " + read[i]
		}
		warnings = append(warnings, warning)
	}
	return warnings
}

// settingOf returns the name of a variable in capitals and without its prefix, or "" for another program's variable.
func settingOf(variable string) string {
	variable = strings.ToUpper(variable)
	for _, prefix := range []string{serverPrefix.FindString(variable), "QUARTET_", "ETCD_"} {
		if prefix != "" && strings.HasPrefix(variable, prefix) {
			return variable[len(prefix):]
		}
	}
	return ""
}

// NoteRepeatedFlags gives the property Repeated to each flag that takes one value and has different values in args. It
// sets no flag.
func NoteRepeatedFlags(fs *pflag.FlagSet, args []string) {
	last := map[string]string{}
	_ = fs.ParseAll(args, func(f *pflag.Flag, value string) error { // the command itself reports a bad command line
		if earlier, given := last[f.Name]; given && earlier != value && !isList(f) && !Overridable.Of(f) {
			Repeated.Mark(fs, f.Name)
		}
		last[f.Name] = value
		return nil
	})
}

// isList reports whether each value of a flag adds to the earlier ones.
func isList(f *pflag.Flag) bool {
	_, ok := f.Value.(interface{ GetSlice() []string })
	return ok
}

// IgnoredFlags returns a warning for each flag that has lost a value, or lacks its prerequisite. Call it after all
// sources have been read. A warning shows no value.
func IgnoredFlags(fs *pflag.FlagSet) (warnings []string) {
	isDefault := func(f *pflag.Flag) bool { return f.Value.String() == f.DefValue }
	fs.VisitAll(func(f *pflag.Flag) {
		if Repeated.Of(f) {
			warnings = append(warnings, fmt.Sprintf("--%s is given more than once; all values but the last are ignored", f.Name))
		}
		needed := fs.Lookup(cmp.Or(Needs.value(f), NeedsIfOn.value(f)))
		if needed == nil || !isDefault(needed) {
			return
		}
		requested := !isDefault(f)
		if NeedsIfOn.Of(f) { // a file that lists all defaults sets both flags
			requested = f.Changed && isDefault(f) && !needed.Changed
		}
		if requested {
			warnings = append(warnings, fmt.Sprintf("--%s is ignored without --%s", f.Name, needed.Name))
		}
	})
	return warnings
}
