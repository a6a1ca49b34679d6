package etcdflags

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// ownPrefix begins the variables of the flags that etcd does not have.
const ownPrefix = "QUARTET_MEMBER_"

// advisedPrefix returns the prefix of the variable with which the operator sets a flag. Compose takes a member's guards
// from the gateways' variables, and leaves those empty in the member's environment.
func advisedPrefix(flag string, environ []string) string {
	const composePrefix = "QUARTET_GATEWAYD_"
	switch {
	case isOwn(flag):
		return ownPrefix
	case slices.Contains(environ, settings.VariableName(composePrefix, flag)+"="):
		return composePrefix
	}
	return "ETCD_"
}

// ownEnvironment sets those of Quartet's own flags that are not on the command line from QUARTET_MEMBER_*. It warns of
// the variables that a member does not read, except ETCD_*, which etcdEnvironment examines.
func (f *Flags) ownEnvironment(environ []string, origins settings.Origins) (warnings []string, err error) {
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	var etcdNames []string
	f.fs.VisitAll(func(set *pflag.Flag) {
		if isOwn(set.Name) {
			own.AddFlag(set)
		} else {
			etcdNames = append(etcdNames, settings.VariableName("ETCD_", set.Name))
		}
	})
	env := settings.Variables(environ, "")
	maps.DeleteFunc(env, func(name, _ string) bool { return strings.HasPrefix(name, "ETCD_") })
	return settings.IgnoredVariables(env, append(settings.VariableNames(own, ownPrefix), etcdNames...)), origins.SetFromVariables(own, ownPrefix, environ)
}

// etcdEnvironment sets etcd's flags from ETCD_*. Warnings never show a value, because the variables
// of other programs may hold passwords.
func (f *Flags) etcdEnvironment(environ []string, origins settings.Origins) (warnings []string, problems []error) {
	env := settings.Variables(environ, "ETCD_")
	delete(env, "ETCD_UNSUPPORTED_ARCH") // only permits etcd to run on this processor
	delete(env, gatewayd.RootPasswordVariable)
	delete(env, passwordFileVariable)
	for _, row := range table {
		if row.name == "version" { // images and scripts set ETCD_VERSION to a version number
			continue
		}
		for _, spelling := range []string{row.name, experimental + row.name} {
			name := settings.VariableName("ETCD_", spelling)
			v, ok := env[name]
			if !ok {
				continue
			}
			delete(env, name)
			switch shadowed := f.fs.Changed(row.name); {
			case shadowed && spelling == row.name && row.inAllVersions():
				problems = append(problems, fmt.Errorf("--%s: conflicting environment variable %s is shadowed by the flag; unset one of them", row.name, name))
			case shadowed:
				warnings = append(warnings, fmt.Sprintf("environment variable %s is ignored, because --%s is already set", name, row.name))
			default:
				origins[row.name] = name
				if err := f.fs.Set(row.name, v); err != nil && row.inAllVersions() {
					problems = append(problems, fmt.Errorf("%s=%s: %w", name, v, errors.Unwrap(err)))
				} else if err != nil {
					warnings = append(warnings, fmt.Sprintf("environment variable %s is ignored, because it is neither true nor false", name))
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		warnings = append(warnings, fmt.Sprintf("unrecognized environment variable %s is ignored", name))
	}
	return warnings, problems
}

// inAllVersions reports whether the flag has an effect and etcd has never renamed or removed it.
// Otherwise some version of etcd treats the flag's variable as unknown, and starts whatever its value.
func (f flag) inAllVersions() bool {
	changed := []string{
		"corrupt-check-time", "debug", "log-output", "max-learners", "peer-skip-client-san-verification",
		"snapshot-catchup-entries", "warning-apply-duration", "warning-unary-request-duration", "watch-progress-notify-interval",
	}
	return f.kind == used && !slices.Contains(changed, f.name) && !strings.Contains(f.name, "distributed-tracing")
}
