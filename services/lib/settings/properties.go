package settings

import "github.com/spf13/pflag"

// Property is a fact about a flag, kept as a pflag annotation. The code that declares a flag also declares its properties.
type Property string

// The properties that Mark gives to a flag.
const (
	// Caseless converts the value to lower case.
	Caseless Property = "caseless"
	// TLSVersion accepts a version such as TLS1.3 in any letter case.
	TLSVersion Property = "tls-version"
	// Milliseconds lets a duration be a plain number of milliseconds, as in etcd.
	Milliseconds Property = "milliseconds"
	// Overridable lets a later value on the command line replace an earlier one without a warning or an error.
	Overridable Property = "overridable"
	// Repeated marks a flag that has lost a value to a later one on the command line.
	Repeated Property = "repeated"

	// Address marks addresses or URLs, which may have a password even without a scheme.
	Address Property = "address"
	// DaemonAddress marks the addresses of daemons to dial, which take no password.
	DaemonAddress Property = "daemon-address"
	// BusAddress marks NATS URLs, in which everything before the host is secret.
	BusAddress Property = "bus-address"
	// Opaque marks a text that is no URL, even if it looks like one.
	Opaque Property = "opaque"
	// Confidential marks a value that is never shown.
	Confidential Property = "secret"
	// WebOrigins marks a list of the web sites that may use a port. A file cannot make it admit every site.
	WebOrigins Property = "web-origins"

	// EmptyVariable makes the flag's variable count as set although it is empty.
	EmptyVariable Property = "empty-variable"
	// ContentVariable marks a flag that names a file. Its variable without _FILE may hold the content instead.
	ContentVariable Property = "content-variable"
)

// The properties that Set gives to a flag, each with a value.
const (
	// Needs names the flag without which this flag has no effect.
	Needs Property = "needs"
	// NeedsIfOn is Needs for a Boolean that is on by default, and that needs the other flag only if a user switches it on.
	NeedsIfOn Property = "needs-if-on"
	// Variable names a further variable, which is read if the flag's own variable is not set.
	Variable Property = "variable"
)

// Mark gives the property to the named flags. It panics if fs lacks one of them.
func (p Property) Mark(fs *pflag.FlagSet, flags ...string) {
	for _, flag := range flags {
		p.Set(fs, flag, "")
	}
}

// Set gives the property to a flag, with a value. It panics if fs lacks the flag.
func (p Property) Set(fs *pflag.FlagSet, flag, value string) {
	err := fs.SetAnnotation(flag, string(p), []string{value})
	if err != nil {
		panic(err)
	}
}

// Of reports whether a flag has the property.
func (p Property) Of(f *pflag.Flag) bool { return len(f.Annotations[string(p)]) > 0 }

// value returns the value of the property, or "" if the flag lacks it.
func (p Property) value(f *pflag.Flag) string {
	if !p.Of(f) {
		return ""
	}
	return f.Annotations[string(p)][0]
}
