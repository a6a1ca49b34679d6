package settings

import (
	"fmt"
	"sync"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// advised maps the name of a flag to the variable that sets it for the command that this process runs.
var advised sync.Map

// AdviseVariables makes Advice name a variable for each flag of fs. prefix returns the beginning of a flag's variable.
func AdviseVariables(fs *pflag.FlagSet, prefix func(flag string) string) {
	fs.VisitAll(func(f *pflag.Flag) { advised.Store(f.Name, VariableName(prefix(f.Name), f.Name)) })
}

// Advice returns the ways to give a flag a value, for the remedy in a message: "--cors=x (or ETCD_CORS=x)". A container
// is usually configured with the variable. The value is quoted for a shell.
func Advice(flag, value string) string {
	value = keytext.ShellWord(value)
	variable, ok := advised.Load(flag)
	if !ok {
		return fmt.Sprintf("--%s=%s", flag, value)
	}
	return fmt.Sprintf("--%s=%s (or %s=%s)", flag, value, variable, value)
}
