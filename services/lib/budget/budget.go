// Package budget determines how much memory a process plans with.
//
// The budget is the first of these that exists:
//
//  1. the flag --memory-budget
//  2. the variable GOMEMLIMIT
//  3. three quarters of the memory limit of the process's cgroup (v1 or v2)
//
// Each daemon derives the sizes of its caches and buffers from the budget. The budget also becomes
// the soft memory limit of the Go runtime, unless GOMEMLIMIT is set. Only the flag and the cgroup can make
// a gateway refuse clients; see [Limit].
//
// In a cgroup with a limit, a GOMEMLIMIT above both the flag and those three quarters counts as unset. The runtime would
// otherwise fill the container with garbage, and the kernel would kill the process.
//
// If none of the three exists, the daemons size their caches from a default budget, and the process
// has no soft limit. Memory for connections, watchers and leases grows with their number. A limit that
// no operator chose would make the garbage collector of a large installation run continuously.
package budget

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/spf13/pflag"
)

// Policy describes the budgets that a command accepts, in bytes.
type Policy struct {
	// Min is the smallest budget that the command works with.
	Min int64
	// Default is the budget that the command's daemons assume if nothing limits the process.
	Default int64
}

// Check returns an error if budget is below the minimum. A budget of 0 selects the default and is valid.
func (p Policy) Check(budget int64) error {
	if budget != 0 && budget < p.Min {
		return fmt.Errorf("the minimum is %s; 0 selects the default", Format(p.Min))
	}
	return nil
}

// AddFlag adds --memory-budget to fs. The flag rejects values below the minimum.
func (p Policy) AddFlag(fs *pflag.FlagSet, budget *int64) {
	fs.Var(size[int64]{bytes: budget, check: p.Check}, "memory-budget",
		"memory for caches, buffers and the Go heap, such as 512MiB; 0 selects GOMEMLIMIT or "+
			"three quarters of the container's limit, and otherwise default sizes without a limit")
}

// Apply determines the budget from the value of --memory-budget, logs it, and sets the soft memory limit.
// It returns 0 if nothing limits the process.
//
// Apply affects the whole process. Only a command calls it, once, before it creates its daemons.
func (p Policy) Apply(flag int64, log *slog.Logger) int64 {
	return p.apply(flag, memlimit.FromCgroup, log)
}

func (p Policy) apply(flag int64, cgroupLimit func() (uint64, error), log *slog.Logger) int64 {
	variable := os.Getenv("GOMEMLIMIT")
	if safe := limit(0, cgroupLimit); variable != "" && safe != 0 && runtimeLimit() > max(safe, flag) {
		log.Warn("GOMEMLIMIT is ignored, because it exceeds three quarters of the container's memory limit; the budget becomes the soft limit",
			"GOMEMLIMIT", variable)
		variable = ""
	}
	budget, source := resolve(flag, variable, cgroupLimit, log)
	if budget != 0 && variable == "" {
		debug.SetMemoryLimit(budget)
	}
	planned, softLimit := budget, "none"
	if budget == 0 {
		planned = p.Default
	}
	if limit := runtimeLimit(); limit != 0 {
		softLimit = Format(limit)
	}
	log.Info("memory budget", "budget", Format(planned), "source", source, "soft_limit", softLimit)
	if p.Check(budget) != nil {
		// The process may still work under such a limit, so this is not an error.
		log.Warn("the memory budget is below the minimum; the process may run out of memory under load",
			"budget", Format(budget), "minimum", Format(p.Min))
	}
	return budget
}

// Limit returns the memory near which a process refuses clients, given the value of --memory-budget. That is the flag, or
// else the budget of the cgroup, or else 0. GOMEMLIMIT is only advice, as it is for etcd.
func Limit(flag int64) int64 { return limit(flag, memlimit.FromCgroup) }

func limit(flag int64, cgroupLimit func() (uint64, error)) int64 {
	bytes, _ := cgroupLimit() // it is 0 after an error, which Apply logs
	// The last quarter is for the program's code, socket buffers and the page cache.
	return cmp.Or(flag, int64(min(bytes, math.MaxInt64)/4*3))
}

// resolve returns the budget and the name of its source. variable is the value of GOMEMLIMIT, or "" if it does not apply.
func resolve(flag int64, variable string, cgroupLimit func() (uint64, error), log *slog.Logger) (budget int64, source string) {
	if flag != 0 {
		return flag, "--memory-budget"
	}
	if limit := runtimeLimit(); limit != 0 && variable != "" {
		return limit, "GOMEMLIMIT"
	}
	_, err := cgroupLimit()
	switch {
	case err == nil:
		return limit(0, cgroupLimit), "cgroup"
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup),
		errors.Is(err, memlimit.ErrCgroupsNotSupported):
	default:
		log.Warn("reading the cgroup's memory limit failed; set --memory-budget if there is a limit", "err", err)
	}
	return 0, "default"
}

// runtimeLimit returns the soft memory limit of the Go runtime, or 0 if there is none.
func runtimeLimit() int64 {
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		return limit
	}
	return 0
}
