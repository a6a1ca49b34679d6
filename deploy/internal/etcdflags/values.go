package etcdflags

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/quartet-kv/quartet/services/lib/budget"
	"github.com/quartet-kv/quartet/services/lib/settings"
)

// UsageError reports a command line that cannot be parsed. etcd exits with status 2 for it.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// choices lists the valid values of the flags that have a fixed set.
var choices = map[string][]string{
	"initial-cluster-state": {"new", "existing"},
	"discovery-fallback":    {"exit", "proxy"},
	"proxy":                 {"off", "on", "readonly"},
	"v2-deprecation":        {"not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"},
}

// signedFlags are the integer flags that may be negative.
var signedFlags = []string{"quota-backend-bytes", "backend-batch-limit", "compaction-batch-limit", "distributed-tracing-sampling-rate"}

// featureGates are the gates of etcd 3.6 and 3.7.
var featureGates = []string{
	"AllAlpha", "AllBeta", "CompactHashCheck", "FastLeaseKeepAlive", "InitialCorruptCheck", "LeaseCheckpoint",
	"LeaseCheckpointPersist", "PriorityRequest", "SetMemberLocalAddr", "StopGRPCServiceOnDefrag", "TxnModeWriteWithSharedBuffer",
}

func (f flag) isInteger() bool {
	_, err := strconv.ParseInt(f.value, 10, 64)
	return err == nil && f.name != "auto-compaction-retention" // which may also be a duration
}

func (f flag) isDuration() bool {
	_, err := time.ParseDuration(f.value)
	return err == nil && f.value != "0"
}

func (f flag) isURLs() bool { return strings.HasSuffix(f.name, "-urls") }

// canonical checks the syntax of a value as etcd's flag parser does. It returns integers in decimal,
// and the default for an empty value that means "unset".
func (f flag) canonical(v string) (string, error) {
	var err error
	switch valid := choices[f.name]; {
	case v == "" && (f.isURLs() || valid != nil || strings.HasPrefix(f.name, "auto-compaction-")):
		return f.value, nil
	case f.name == "v2-deprecation" && strings.Contains(v, ","): // etcd takes a list
		first, rest, _ := strings.Cut(v, ",")
		_, err = f.canonical(first)
		if err != nil {
			return "", err
		}
		return f.canonical(rest)
	case valid != nil && !slices.Contains(valid, v):
		err = fmt.Errorf("use one of %s", strings.Join(valid, ", "))
	case f.isInteger():
		var n int64
		n, err = f.number(v)
		if err == nil {
			v = strconv.FormatInt(n, 10)
		}
	case f.isDuration():
		_, err = settings.ParseDuration(v)
	case f.isURLs():
		_, err = types.NewURLs(strings.Split(v, ","))
	case f.name == "feature-gates":
		err = checkFeatureGates(v)
	}
	if err != nil {
		return "", fmt.Errorf("--%s=%s: %w", f.name, v, err)
	}
	return v, nil
}

// number reads the value of an integer flag. Unlike etcd, it accepts a unit if the flag counts bytes.
func (f flag) number(v string) (int64, error) {
	n, err := parseInteger(v)
	isSize := strings.HasSuffix(f.name, "-bytes")
	switch {
	case err != nil && isSize && strings.ContainsFunc(v, unicode.IsLetter):
		return budget.ParseSize(v)
	case err != nil && isSize:
		return 0, errors.New("must be a whole number of bytes, or a size such as 512MiB")
	case err != nil:
		return 0, errors.New("must be a whole number without a unit")
	case n < 0 && !slices.Contains(signedFlags, f.name):
		return 0, errors.New("must not be negative")
	}
	return n, nil
}

// parseInteger accepts Go's integer literals, such as 0x10 and 1_000. Unsigned values above
// math.MaxInt64 become math.MaxInt64.
func parseInteger(v string) (int64, error) {
	if n, err := strconv.ParseUint(v, 0, 64); err == nil {
		return int64(min(n, math.MaxInt64)), nil
	}
	return strconv.ParseInt(v, 0, 64)
}

func checkFeatureGates(list string) error {
	for gate := range strings.SplitSeq(list, ",") {
		if gate == "" {
			continue
		}
		name, value, _ := strings.Cut(gate, "=")
		if !slices.Contains(featureGates, strings.TrimSpace(name)) {
			return fmt.Errorf("unrecognized feature gate %q; use one of %s", name, strings.Join(featureGates, ", "))
		}
		if _, err := strconv.ParseBool(strings.TrimSpace(value)); err != nil {
			return fmt.Errorf("write %s=true or %[1]s=false", name)
		}
	}
	return nil
}

// integer returns the value of an integer flag.
func (c *Config) integer(flag string) int64 {
	n, _ := strconv.ParseInt(c.values[flag], 10, 64) // checked by canonical
	return n
}

// units returns the value of an integer flag that counts a unit of time. It saturates on overflow.
func (c *Config) units(flag string, unit time.Duration) time.Duration {
	return min(time.Duration(c.integer(flag)), math.MaxInt64/unit) * unit
}

// duration returns the value of a duration flag.
func (c *Config) duration(flag string) time.Duration {
	d, _ := settings.ParseDuration(c.values[flag]) // checked by canonical
	return d
}
