package settings

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// Variables returns the variables of environ that have a prefix. As in etcd, an empty variable counts as unset.
func Variables(environ []string, prefix string) map[string]string {
	env := make(map[string]string)
	for _, assignment := range environ {
		name, v, _ := strings.Cut(assignment, "=")
		if strings.HasPrefix(name, prefix) && v != "" {
			env[name] = v
		}
	}
	return env
}

// VariableName returns the name of a flag's variable.
func VariableName(prefix, flag string) string {
	return strings.ToUpper(prefix + strings.ReplaceAll(flag, "-", "_"))
}

// VariableNames returns the variables that a server with these flags reads.
func VariableNames(fs *pflag.FlagSet, prefix string) (names []string) {
	fs.VisitAll(func(f *pflag.Flag) {
		names = append(names, VariableName(prefix, f.Name))
		if Variable.Of(f) {
			names = append(names, Variable.value(f))
		}
		if ContentVariable.Of(f) {
			names = append(names, VariableName(prefix, strings.TrimSuffix(f.Name, "-file")))
		}
	})
	return names
}

// Origins maps the name of a flag to the variable or the line of a file that has set it.
type Origins map[string]string

// SetFromVariables sets each flag that has not been set from its variable in environ, and reports all invalid values.
func (o Origins) SetFromVariables(fs *pflag.FlagSet, prefix string, environ []string) error {
	var all []error
	env := Variables(environ, "")
	fs.VisitAll(func(f *pflag.Flag) {
		name := VariableName(prefix, f.Name)
		if Variable.Of(f) && env[name] == "" {
			name = Variable.value(f)
		}
		v, ok := env[name]
		ok = ok || (EmptyVariable.Of(f) && slices.Contains(environ, name+"="))
		if !ok || f.Changed {
			return
		}
		o[f.Name] = name
		err := fs.Set(f.Name, v)
		if err != nil {
			all = append(all, cmp.Or(o.Explain(checkPassword(f, v)), fmt.Errorf("%s=%s: %w", name, v, errors.Unwrap(err))))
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
