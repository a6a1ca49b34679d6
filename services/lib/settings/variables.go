package settings

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// emptyIsAValue lists the variables whose empty value has a meaning in earlier releases. The first disables the console.
// The second is a token like any other, and a member with another token cannot join its cluster.
var emptyIsAValue = []string{"QUARTET_UP_CONSOLE_ADDR", "QUARTET_CONSENSUSD_CLUSTER_TOKEN"}

// Variables returns the variables of environ that have a prefix. As in etcd, an empty variable counts as unset.
func Variables(environ []string, prefix string) map[string]string {
	env := make(map[string]string)
	for _, assignment := range environ {
		name, v, _ := strings.Cut(assignment, "=")
		if strings.HasPrefix(name, prefix) && (v != "" || slices.Contains(emptyIsAValue, name)) {
			env[name] = v
		}
	}
	return env
}

// VariableName returns the name of a flag's variable.
func VariableName(prefix, flag string) string {
	return strings.ToUpper(prefix + strings.ReplaceAll(flag, "-", "_"))
}

// initialKeysVariable is the name under which Compose takes --initial-keys. Each command with that flag accepts it too.
const initialKeysVariable = "QUARTET_INITIAL_KEYS"

// VariableNames returns the variables that a server with these flags reads.
func VariableNames(fs *pflag.FlagSet, prefix string) (names []string) {
	fs.VisitAll(func(f *pflag.Flag) {
		names = append(names, VariableName(prefix, f.Name))
		switch f.Name {
		case "initial-keys":
			names = append(names, initialKeysVariable)
		case "root-password-file":
			names = append(names, VariableName(prefix, "root-password"))
		}
	})
	return names
}

// Origins maps the name of a flag to the variable or the line of a file that has set it.
type Origins map[string]string

// SetFromVariables sets each flag that has not been set from its variable in env, and reports all invalid values.
// QUARTET_INITIAL_KEYS stands in for a missing variable of --initial-keys.
func (o Origins) SetFromVariables(fs *pflag.FlagSet, prefix string, env map[string]string) error {
	var all []error
	fs.VisitAll(func(f *pflag.Flag) {
		name := VariableName(prefix, f.Name)
		if f.Name == "initial-keys" && env[name] == "" {
			name = initialKeysVariable
		}
		v, ok := env[name]
		if !ok || f.Changed {
			return
		}
		o[f.Name] = name
		err := fs.Set(f.Name, v)
		if err != nil {
			all = append(all, cmp.Or(o.Explain(keytext.CheckPassword(f.Name, v)), fmt.Errorf("%s=%s: %w", name, v, errors.Unwrap(err))))
		}
	})
	return errors.Join(all...)
}

var flagInText = regexp.MustCompile(`--[a-z0-9-]+`)

// Explain adds to err the origin of each flag that err names. It returns nil for nil.
func (o Origins) Explain(err error) error {
	if err == nil {
		return nil
	}
	for _, flag := range flagInText.FindAllString(err.Error(), -1) {
		origin := o[strings.TrimPrefix(flag, "--")]
		note := flag + " is set by " + origin
		if origin != "" && !strings.Contains(err.Error(), note) {
			err = fmt.Errorf("%w\n%s", err, note)
		}
	}
	return err
}
