package etcdflags

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// fileKeys are the keys of etcd's configuration file that are not the name of
// their flag. One without a flag changes nothing here.
var fileKeys = map[string]string{
	"client-transport-security.cert-file":                    "cert-file",
	"client-transport-security.key-file":                     "key-file",
	"client-transport-security.client-cert-file":             "client-cert-file",
	"client-transport-security.client-key-file":              "client-key-file",
	"client-transport-security.client-cert-auth":             "client-cert-auth",
	"client-transport-security.trusted-ca-file":              "trusted-ca-file",
	"client-transport-security.auto-tls":                     "auto-tls",
	"client-transport-security.allowed-hostname":             "client-cert-allowed-hostname",
	"peer-transport-security.cert-file":                      "peer-cert-file",
	"peer-transport-security.key-file":                       "peer-key-file",
	"peer-transport-security.client-cert-file":               "peer-client-cert-file",
	"peer-transport-security.client-key-file":                "peer-client-key-file",
	"peer-transport-security.client-cert-auth":               "peer-client-cert-auth",
	"peer-transport-security.trusted-ca-file":                "peer-trusted-ca-file",
	"peer-transport-security.auto-tls":                       "peer-auto-tls",
	"peer-transport-security.allowed-cn":                     "peer-cert-allowed-cn",
	"peer-transport-security.allowed-hostname":               "peer-cert-allowed-hostname",
	"peer-transport-security.skip-client-san-verification":   "peer-skip-client-san-verification",
	"socket-options.reuse-port":                              "socket-reuse-port",
	"socket-options.reuse-address":                           "socket-reuse-address",
	"client-transport-security.allowed-cn":                   "client-cert-allowed-cn",
	"client-transport-security.skip-client-san-verification": "",
	"discovery-config.token":                                 "discovery-token",
	"discovery-config.client.endpoints":                      "discovery-endpoints",
	"grpc-additional-server-options":                         "",
}

// sections are the keys that hold other keys.
var sections = []string{"client-transport-security", "peer-transport-security", "socket-options", "discovery-config"}

// keyOf is where the file has the value of a flag.
func keyOf(flag string) string {
	for key, name := range fileKeys {
		if name == flag {
			return key
		}
	}
	return flag
}

// readFile returns the entries of etcd's configuration file, with keys in lower case. As in etcd's
// decoder, a null value is the same as no key, and of two spellings of a key the lower-case one counts.
// The warnings name the parts of the file that were skipped.
func readFile(path string) (entries []settings.Entry, warnings []string, err error) {
	entries, warnings, err = settings.ReadWithWarnings(path)
	slices.SortStableFunc(entries, func(a, b settings.Entry) int { return strings.Compare(a.Key, b.Key) })
	for i := range entries {
		entries[i].Key = strings.ToLower(entries[i].Key)
	}
	return slices.DeleteFunc(entries, func(e settings.Entry) bool { return e.Null }), warnings, err
}

// file sets the flags from etcd's configuration file. As in etcd, other flags and variables of etcd are ignored then, and
// so are unknown keys. It records both in c. Quartet's own flags still count. So does a flag that opens the port to every
// site, because a file cannot do that.
func (f *Flags) file(path string, c *Config) (problems []error) {
	entries, warnings, err := readFile(path)
	if err != nil {
		return []error{fmt.Errorf("--config-file: %w", err)}
	}
	for _, warning := range warnings {
		c.warn("%s: %s", path, warning)
	}
	for _, row := range table {
		set := f.fs.Lookup(row.name)
		if keyOf(row.name) == row.name {
			settings.AdviseFile(set, path)
		}
		opens := settings.OpensToEverySite(set) && !slices.ContainsFunc(entries, func(e settings.Entry) bool { return listsOrigins(e, set) })
		if set.Changed && row.name != "config-file" && !opens {
			c.WithoutEffect = append(c.WithoutEffect, describe(set)+" beside --config-file")
			_ = set.Value.Set(row.value) // the default is valid
			set.Changed = false
			delete(c.Origins, row.name)
		}
	}
	for _, e := range entries {
		at := fmt.Sprintf("%s:%d", path, e.Line)
		name, special := fileKeys[e.Key]
		if !special {
			name = strings.Replace(e.Key, "snapshot-catch-up-entries", "snapshot-catchup-entries", 1) // etcd 3.6 has both
		}
		set := f.fs.Lookup(name)
		switch {
		case special && name == "" || set == nil && (strings.HasPrefix(e.Key, experimental) || strings.HasPrefix(e.Key, "discovery-config.")):
			c.WithoutEffect = append(c.WithoutEffect, e.Key)
		case slices.Contains(sections, e.Key):
			problems = append(problems, fmt.Errorf("%s: %s must hold indented keys, not a value", at, e.Key))
		case set == nil || name == "config-file" || name == "version" || name == "help":
			c.warn("%s: unknown key %s is ignored", at, e.Key)
		case !special && keyOf(name) != name:
			c.warn("%s: key %s is ignored, as in etcd; the file has this setting under %s", at, e.Key, keyOf(name))
		case isOwn(set.Name) && set.Changed, settings.OpensToEverySite(set):
		default:
			c.Origins[set.Name] = at
			err := cmp.Or(f.setFromFile(set, e), settings.CheckFileValue(set))
			row, _ := lookup(set.Name)
			if err != nil && (isOwn(set.Name) || row.inAllVersions()) {
				problems = append(problems, fmt.Errorf("%s: %w", at, err))
			} else if err != nil {
				_ = set.Value.Set(row.value) // a failed Set may have changed the value
				c.warn("%s: key %s is ignored: %v", at, e.Key, err)
			}
		}
	}
	return problems
}

// listsOrigins reports whether an entry restricts a flag to particular sites. An ignored flag must not widen such a list.
func listsOrigins(e settings.Entry, set *pflag.Flag) bool {
	value := strings.Join(e.Values, ",")
	return e.Key == set.Name && value != "" && !settings.AdmitsEverySite(value)
}

// setFromFile translates a value of the file to the syntax of its flag and sets the flag.
func (f *Flags) setFromFile(set *pflag.Flag, e settings.Entry) error {
	if e.Nested {
		return fmt.Errorf("%s must be a value or a list of values", e.Key)
	}
	v := strings.Join(e.Values, ",")
	row, _ := lookup(set.Name)
	switch {
	case v == "" && (set.Value.Type() == "bool" || row.isInteger() || row.isDuration()):
		return nil
	case row.isInteger(), row.name == "auto-compaction-retention":
		v = withoutExponent(v)
		if v == "0" && row.name == "self-signed-cert-validity" {
			v = row.value // etcd does this only for the file
		}
	case row.isDuration():
		if nanoseconds, err := strconv.ParseInt(withoutExponent(v), 0, 64); err == nil {
			v = time.Duration(nanoseconds).String()
		}
	}
	return settings.WithoutPassword(f.fs.Set(set.Name, v))
}

// withoutExponent rewrites a whole number in floating-point notation, such as the 8.589934592e+09
// that Helm templates produce. It returns other values unchanged.
func withoutExponent(v string) string {
	if _, err := parseInteger(v); err == nil {
		return v
	}
	if x, err := strconv.ParseFloat(v, 64); err == nil && x == math.Trunc(x) {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return v
}

// Print writes what a member runs with in the form of etcd's configuration file.
func (f *Flags) Print(out io.Writer) error {
	var rows []settings.Row
	f.fs.VisitAll(func(set *pflag.Flag) {
		if !set.Hidden && !slices.Contains([]string{"help", "version", "config-file", "print-config"}, set.Name) {
			// The defaults of Bitnami's image are settings, because they do not apply beside a file.
			unset := !set.Changed && set.Value.String() == set.DefValue
			rows = append(rows, settings.Row{Key: keyOf(set.Name), Flag: set, Unset: unset})
		}
	})
	return settings.Write(out, rows)
}

// LevelFrom returns what reads the log level from etcd's configuration file
// anew, or nil without one.
func (f *Flags) LevelFrom() func() (string, error) {
	path := f.fs.Lookup("config-file").Value.String()
	if path == "" {
		return nil
	}
	return func() (string, error) {
		entries, _, err := readFile(path)
		if i := slices.IndexFunc(entries, func(e settings.Entry) bool { return e.Key == "log-level" }); i >= 0 {
			return strings.Join(entries[i].Values, ","), err
		}
		return f.fs.Lookup("log-level").DefValue, err
	}
}
