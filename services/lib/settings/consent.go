package settings

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// fileProperty has the line of the configuration file that has set a flag.
const fileProperty Property = "file"

// FileLine returns the line from which Load has taken a flag's value, as path:number, or "" if no file has set the flag.
func FileLine(f *pflag.Flag) string { return fileProperty.value(f) }

// OpensToEverySite reports whether a flag has the property WebOrigins, and a value that admits every site.
func OpensToEverySite(f *pflag.Flag) bool { return WebOrigins.Of(f) && AdmitsEverySite(Text(f)) }

// AdmitsEverySite reports whether a comma-separated list of origins has "*", or the origin "null", which any site can send.
func AdmitsEverySite(origins string) bool {
	return slices.ContainsFunc(strings.Split(origins, ","), func(origin string) bool {
		origin = strings.Trim(origin, " /")
		return origin == "*" || strings.EqualFold(origin, "null")
	})
}

// CheckFileValue refuses a value that a file has set, but that only a flag or a variable may set. Files from the
// --print-config of release 0.9.0 have such a value, although no operator has chosen it.
func CheckFileValue(f *pflag.Flag) error {
	if !OpensToEverySite(f) {
		return nil
	}
	return fmt.Errorf("the key %s would let every web site use the port, which a file cannot allow; delete the key, or list your own origins; "+
		"to allow every site, start with %s", f.Name, Advice(f.Name, Text(f)))
}
