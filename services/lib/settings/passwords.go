package settings

import (
	"cmp"
	"errors"
	"strings"

	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/keytext"
)

// CheckPasswords reports each flag with a password that cannot work. It skips hidden flags, which have no effect.
// After an error the caller must run no other checks, because their errors may quote the password.
func CheckPasswords(fs *pflag.FlagSet) (err error) {
	fs.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			err = errors.Join(err, keytext.CheckPassword(f.Name, text(f)))
		}
	})
	return err
}

// text returns a flag's value. It joins a list with commas, which restores a password that was split at a comma.
func text(f *pflag.Flag) string {
	if list, ok := f.Value.(interface{ GetSlice() []string }); ok {
		return strings.Join(list.GetSlice(), ",")
	}
	return f.Value.String()
}

// WithoutPassword replaces pflag's error for a value that has a malformed password. It returns other errors unchanged.
func WithoutPassword(err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return cmp.Or(keytext.CheckPassword(invalid.GetFlag().Name, invalid.GetValue()), err)
	}
	return err
}
