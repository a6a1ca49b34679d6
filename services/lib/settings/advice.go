package settings

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// advised maps the name of a flag to its ways, for the command that this process runs.
var advised sync.Map

// ways says how the operator can set a flag.
type ways struct {
	variable string
	// file, unless it is empty, replaces the flag and its variable for each value that a file may set.
	file       string
	webOrigins bool
}

// AdviseVariables makes Advice name a variable for each flag of fs. prefix returns the beginning of a flag's variable.
func AdviseVariables(fs *pflag.FlagSet, prefix func(flag string) string) {
	fs.VisitAll(func(f *pflag.Flag) { advised.Store(f.Name, ways{variable: VariableName(prefix(f.Name), f.Name)}) })
}

// AdviseFile makes Advice name a key of a file, beside which the flag has no effect. The key must have the flag's name.
func AdviseFile(f *pflag.Flag, path string) {
	w := waysOf(f.Name)
	w.file = path
	w.webOrigins = WebOrigins.Of(f)
	advised.Store(f.Name, w)
}

func waysOf(flag string) ways {
	found, _ := advised.Load(flag)
	w, _ := found.(ways)
	return w
}

// Advice returns the ways to give a flag a value, for the remedy in a message: "--cors=x (or ETCD_CORS=x)". A container
// is usually configured with the variable. The value is quoted for a shell, or for YAML.
func Advice(flag, value string) string {
	w := waysOf(flag)
	word := keytext.ShellWord(value)
	switch {
	case w.file != "" && (!w.webOrigins || !AdmitsEverySite(value)):
		return fmt.Sprintf("%s: '%s' in %s", flag, strings.ReplaceAll(value, "'", "''"), filepath.Base(w.file))
	case w.variable != "":
		return fmt.Sprintf("--%s=%s (or %s=%s)", flag, word, w.variable, word)
	}
	return fmt.Sprintf("--%s=%s", flag, word)
}
