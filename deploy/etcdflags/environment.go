package etcdflags

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/gatewayd"
)

// variableName returns the name of a flag's environment variable.
func variableName(prefix, flag string) string {
	return prefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// variables returns the variables with a prefix. As in etcd, an empty variable is unset.
func variables(environ []string, prefix string) map[string]string {
	env := make(map[string]string)
	for _, assignment := range environ {
		if name, v, _ := strings.Cut(assignment, "="); v != "" && strings.HasPrefix(name, prefix) {
			env[name] = v
		}
	}
	return env
}

// ownEnvironment sets those of Quartet's own flags that are not on the command line from QUARTET_MEMBER_*.
func (f *Flags) ownEnvironment(environ []string) (problems []error) {
	const prefix = "QUARTET_MEMBER_"
	env := variables(environ, prefix)
	f.fs.VisitAll(func(set *pflag.Flag) {
		name := variableName(prefix, set.Name)
		if v, ok := env[name]; ok && isOwn(set.Name) && !set.Changed {
			if err := f.fs.Set(set.Name, v); err != nil {
				problems = append(problems, fmt.Errorf("%s=%s: %w", name, v, err))
			}
		}
	})
	return problems
}

// etcdEnvironment sets etcd's flags from ETCD_*. Warnings never show a value, because the variables
// of other programs may hold passwords.
func (f *Flags) etcdEnvironment(environ []string) (warnings []string, problems []error) {
	env := variables(environ, "ETCD_")
	delete(env, "ETCD_UNSUPPORTED_ARCH") // only permits etcd to run on this processor
	delete(env, gatewayd.RootPasswordVariable)
	delete(env, passwordFileVariable)
	for _, row := range table {
		if row.name == "version" { // images and scripts set ETCD_VERSION to a version number
			continue
		}
		for _, spelling := range []string{row.name, experimental + row.name} {
			name := variableName("ETCD_", spelling)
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
				if err := f.fs.Set(row.name, v); err != nil && row.inAllVersions() {
					problems = append(problems, fmt.Errorf("%s=%s: %w", name, v, err))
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
