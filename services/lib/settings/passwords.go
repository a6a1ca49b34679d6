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

// credentials matches what precedes the host in each URL of a list. NATS takes a token there, and needs no scheme.
var credentials = regexp.MustCompile(`([a-z]+://)?[^,]*@`)

// userinfo matches what may precede the host in a URL, up to the "@". It excludes the comma, which separates URLs.
const userinfo = `([\w.~!$&'()*+;=:@-]|%[[:xdigit:]]{2})*@`

var (
	// wellFormed matches a list in which each "@" is part of a member's name or a socket's path, or ends the userinfo of
	// a URL. An element may begin with "KEY=".
	wellFormed = regexp.MustCompile(`^(\s*([^,@]*|name=[^,]*|([^,=]*=)?(unixs?:[^,:]*@[^,]*|\w+://(` + userinfo + `)?[^,@]*))(,|$))+$`)
	// wellFormedNATS matches a list of NATS URLs, whose schemes and ports are optional.
	wellFormedNATS = regexp.MustCompile(`^(\s*(\w+://)?(` + userinfo + `)?(\[[^,@]*\]|[^,@:]*)(:\d+)?(/[^,@]*)?\s*(,|$))+$`)
	// placeholder matches a password or a token that Hide has replaced.
	placeholder = regexp.MustCompile(`(^|[:/,])` + keytext.Hidden + `@`)
)

// hasMalformedPassword reports whether a value has a password that keytext.HidePasswords may miss. Parsers cut such a
// password at its special characters, and quote the pieces in their errors.
func hasMalformedPassword(f *pflag.Flag, value string) bool {
	if BusAddress.Of(f) {
		return strings.Contains(value, "@") && !wellFormedNATS.MatchString(value)
	}
	isAddress := Address.Of(f) || DaemonAddress.Of(f) || (strings.Contains(value, "://") && !Opaque.Of(f))
	return isAddress && keytext.HidePassword(value) != value && !wellFormed.MatchString(value)
}

// checkPassword returns an error if a flag's value has a password that cannot work. The error omits the password. Other
// code must not see such a value, because a log cannot recognize every form of its password.
func checkPassword(f *pflag.Flag, value string) error {
	shown := Hide(f, value)
	switch {
	case placeholder.MatchString(value):
		return fmt.Errorf("--%s=%s: --print-config has replaced a secret with %s; put the secret back", f.Name, shown, keytext.Hidden)
	case DaemonAddress.Of(f) && shown != value:
		return fmt.Errorf("--%s=%s: the address of a daemon cannot have a password; use host:port", f.Name, shown)
	case hasMalformedPassword(f, value):
		return fmt.Errorf("--%s=%s: the password is not in a valid URL; remove it, or use a scheme and percent-encode special characters", f.Name, shown)
	}
	return nil
}

// Hide returns a flag's value without its secrets. The start of a malformed password is unknown, so everything before the
// last "@" is hidden then.
func Hide(f *pflag.Flag, value string) string {
	switch {
	case value != "" && Confidential.Of(f):
		return "(hidden)"
	case hasMalformedPassword(f, value):
		return keytext.Hidden + value[strings.LastIndexByte(value, '@'):]
	case BusAddress.Of(f):
		return credentials.ReplaceAllString(keytext.HidePasswords(value), "${1}"+keytext.Hidden+"@")
	}
	elements := strings.Split(value, ",")
	for i, element := range elements {
		elements[i] = keytext.HidePasswords(element)
	}
	return strings.Join(elements, ",")
}

// HideArguments returns a copy of a command line without its secrets. fs has the command's flags.
func HideArguments(fs *pflag.FlagSet, args []string) []string {
	hide := func(flag, value string) string {
		return Hide(cmp.Or(fs.Lookup(strings.TrimLeft(flag, "-")), &pflag.Flag{}), value)
	}
	shown := slices.Clone(args)
	for i := 1; i < len(args); i++ {
		flag, value, joined := strings.Cut(args[i], "=")
		if joined && strings.HasPrefix(flag, "-") {
			shown[i] = flag + "=" + hide(flag, value)
		}
		shown[i] = hide(args[i-1], shown[i])
	}
	return shown
}

// CheckPasswords reports each flag with a password that cannot work. It skips hidden flags, which have no effect.
// After an error the caller must run no other checks, because their errors may quote the password.
func CheckPasswords(fs *pflag.FlagSet) (err error) {
	fs.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			err = errors.Join(err, checkPassword(f, Text(f)))
		}
	})
	return err
}

// Text returns a flag's value. It joins a list with commas, which restores a password that was split at a comma.
func Text(f *pflag.Flag) string {
	if list, ok := f.Value.(interface{ GetSlice() []string }); ok {
		return strings.Join(list.GetSlice(), ",")
	}
	return f.Value.String()
}

// WithoutPassword replaces pflag's error for a value that has a malformed password. It returns other errors unchanged.
func WithoutPassword(err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return cmp.Or(checkPassword(invalid.GetFlag(), invalid.GetValue()), err)
	}
	return err
}
