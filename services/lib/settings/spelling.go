package settings

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// AcceptSpellings adds alternative spellings to the flags of fs: yes, no, on and off for a Boolean, days in a duration,
// and those of the properties Milliseconds, Caseless and TLSVersion. Call it after the flags have been declared.
func AcceptSpellings(fs *pflag.FlagSet) {
	fs.VisitAll(func(f *pflag.Flag) {
		switch {
		case f.Value.Type() == "bool":
			f.Value = respelled{f.Value, spellBoolean}
		case Milliseconds.Of(f):
			f.Value = respelled{f.Value, spellMilliseconds}
		case f.Value.Type() == "duration":
			f.Value = respelled{f.Value, spellDuration}
		case Caseless.Of(f):
			f.Value = respelled{f.Value, func(v string) (string, error) { return strings.ToLower(v), nil }}
		case TLSVersion.Of(f):
			f.Value = respelled{f.Value, func(v string) (string, error) { return strings.Replace(strings.ToLower(v), "tls", "TLS", 1), nil }}
		}
	})
}

// respelled is a flag's value that converts its input to the standard spelling.
type respelled struct {
	pflag.Value
	spell func(string) (string, error)
}

func (r respelled) Set(v string) error {
	standard, err := r.spell(strings.TrimSpace(v))
	if err != nil {
		return err
	}
	return r.Value.Set(standard)
}

// IsBoolFlag makes pflag's help show a Boolean flag as such.
func (r respelled) IsBoolFlag() bool { return r.Type() == "bool" }

func spellBoolean(v string) (string, error) {
	switch strings.ToLower(v) {
	case "true", "t", "1", "yes", "y", "on":
		return "true", nil
	case "false", "f", "0", "no", "n", "off":
		return "false", nil
	}
	return "", errors.New("must be true or false, yes or no, or on or off")
}

func spellDuration(v string) (string, error) {
	d, err := ParseDuration(v)
	return d.String(), err
}

// spellMilliseconds is like spellDuration, but reads a number without a unit as milliseconds.
func spellMilliseconds(v string) (string, error) {
	if _, err := strconv.Atoi(v); err == nil {
		v += "ms"
	}
	d, err := ParseDuration(v)
	if err != nil {
		return "", errors.New("must be a whole number of milliseconds, such as 250, or a duration, such as 250ms or 1s")
	}
	return d.String(), nil
}

var days = regexp.MustCompile(`[0-9.]+[dD]`)

// ParseDuration is time.ParseDuration with the additional unit d, which is 24 hours.
func ParseDuration(v string) (time.Duration, error) {
	d, err := time.ParseDuration(days.ReplaceAllStringFunc(v, func(part string) string {
		n, err := strconv.ParseFloat(part[:len(part)-1], 64)
		if err != nil {
			return part
		}
		return strconv.FormatFloat(n*24, 'f', -1, 64) + "h"
	}))
	if err != nil {
		return 0, errors.New("must be a duration with a unit, such as 500ms, 30s, 2h or 7d")
	}
	return d, nil
}
