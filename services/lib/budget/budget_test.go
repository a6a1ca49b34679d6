package budget

import (
	"errors"
	"log/slog"
	"math"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/pflag"
)

const mib = 1 << 20

var policy = Policy{Min: 128 * mib, Default: 1024 * mib}

func TestFlagTakesSizes(t *testing.T) {
	parse := func(text string) (int64, string, error) {
		var budget int64
		fs := pflag.NewFlagSet("test", pflag.ContinueOnError)
		policy.AddFlag(fs, &budget)
		err := fs.Set("memory-budget", text)
		return budget, fs.Lookup("memory-budget").Value.String(), err
	}
	for text, want := range map[string]int64{
		"0": 0, "128MiB": 128 * mib, "1GiB": 1024 * mib, "2Gi": 2048 * mib, "1.5G": 1_500_000_000,
		"268435456": 256 * mib, "268435457": 256*mib + 1, "0x10000000": 256 * mib,
	} {
		got, printed, err := parse(text)
		if err != nil || got != want {
			t.Errorf("%q is %d, %v; want %d", text, got, err, want)
		}
		if again, _, err := parse(printed); err != nil || again != want {
			t.Errorf("%q is printed as %q, which is %d, %v", text, printed, again, err)
		}
	}
	for want, texts := range map[string][]string{
		"not a size":            {"", "much", "1,5G", "1.5", "-1GiB", "50%", "1GiBs", "9EiB", "99999999999999999999"},
		"the minimum is 128MiB": {"512", "127MiB", "128M", "-1"},
	} {
		for _, text := range texts {
			if _, _, err := parse(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got error %v, want %q", text, err, want)
			}
		}
	}
}

func TestSourcesOfTheBudget(t *testing.T) {
	for name, c := range map[string]struct {
		flag          int64
		variable      string // GOMEMLIMIT
		variableBytes int64
		cgroup        uint64
		cgroupErr     error

		budget, softLimit, limit int64
		logged                   string
		warns                    bool
	}{
		"no limit":          {cgroupErr: memlimit.ErrNoLimit, logged: "budget=1GiB source=default soft_limit=none"},
		"unreadable cgroup": {cgroupErr: errors.New("denied"), logged: "source=default", warns: true},
		"cgroup": {
			cgroup: 256 * mib,
			budget: 192 * mib, softLimit: 192 * mib, limit: 192 * mib, logged: "budget=192MiB source=cgroup soft_limit=192MiB",
		},
		"small cgroup": {cgroup: 128 * mib, budget: 96 * mib, softLimit: 96 * mib, limit: 96 * mib, logged: "minimum=128MiB", warns: true},
		"flag before cgroup": {
			flag: 512 * mib, cgroup: 4096 * mib,
			budget: 512 * mib, softLimit: 512 * mib, limit: 512 * mib, logged: "source=--memory-budget",
		},
		"variable before cgroup": {
			variable: "300MiB", variableBytes: 300 * mib, cgroup: 4096 * mib,
			budget: 300 * mib, softLimit: 300 * mib, limit: 3072 * mib, logged: "source=GOMEMLIMIT",
		},
		"variable alone is advice": {
			variable: "300MiB", variableBytes: 300 * mib, cgroupErr: memlimit.ErrNoLimit,
			budget: 300 * mib, softLimit: 300 * mib, logged: "source=GOMEMLIMIT",
		},
		"flag keeps the variable's limit": {
			flag: 512 * mib, variable: "600MiB", variableBytes: 600 * mib,
			budget: 512 * mib, softLimit: 600 * mib, limit: 512 * mib, logged: "soft_limit=600MiB",
		},
		"variable at the cgroup's limit": {
			variable: "256MiB", variableBytes: 256 * mib, cgroup: 256 * mib,
			budget: 192 * mib, softLimit: 192 * mib, limit: 192 * mib, logged: "source=cgroup soft_limit=192MiB", warns: true,
		},
		"variable near the cgroup's limit": {
			variable: "193MiB", variableBytes: 193 * mib, cgroup: 256 * mib,
			budget: 192 * mib, softLimit: 192 * mib, limit: 192 * mib, logged: "GOMEMLIMIT=193MiB", warns: true,
		},
		"variable at the cgroup's budget": {
			variable: "192MiB", variableBytes: 192 * mib, cgroup: 256 * mib,
			budget: 192 * mib, softLimit: 192 * mib, limit: 192 * mib, logged: "source=GOMEMLIMIT",
		},
		"flag, and variable at the cgroup's limit": {
			flag: 128 * mib, variable: "256MiB", variableBytes: 256 * mib, cgroup: 256 * mib,
			budget: 128 * mib, softLimit: 128 * mib, limit: 128 * mib, logged: "soft_limit=128MiB", warns: true,
		},
		"flag, and variable within the cgroup's budget": {
			flag: 128 * mib, variable: "160MiB", variableBytes: 160 * mib, cgroup: 256 * mib,
			budget: 128 * mib, softLimit: 160 * mib, limit: 128 * mib, logged: "soft_limit=160MiB",
		},
		"flag above the cgroup's budget allows the variable": {
			flag: 230 * mib, variable: "220MiB", variableBytes: 220 * mib, cgroup: 256 * mib,
			budget: 230 * mib, softLimit: 220 * mib, limit: 230 * mib, logged: "soft_limit=220MiB",
		},
		"variable disables the limit": {variable: "off", cgroup: 256 * mib, budget: 192 * mib, limit: 192 * mib, logged: "soft_limit=none"},
	} {
		t.Run(name, func(t *testing.T) {
			// The runtime reads GOMEMLIMIT only when the process starts.
			t.Setenv("GOMEMLIMIT", c.variable)
			defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
			if c.variableBytes != 0 {
				debug.SetMemoryLimit(c.variableBytes)
			}
			var out strings.Builder
			cgroup := func() (uint64, error) { return c.cgroup, c.cgroupErr }
			budget := policy.apply(c.flag, cgroup, slog.New(slog.NewTextHandler(&out, nil)))
			if budget != c.budget || runtimeLimit() != c.softLimit {
				t.Errorf("budget %d and soft limit %d, want %d and %d", budget, runtimeLimit(), c.budget, c.softLimit)
			}
			got := limit(c.flag, cgroup)
			if got != c.limit {
				t.Errorf("limit %d, want %d", got, c.limit)
			}
			if log := out.String(); !strings.Contains(log, c.logged) || strings.Contains(log, "WARN") != c.warns {
				t.Errorf("want %q in the log, with a warning: %t; got\n%s", c.logged, c.warns, log)
			}
		})
	}
}
