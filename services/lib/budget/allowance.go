package budget

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/prometheus/procfs"
)

// unmeasuredShare is the part of the limit that a task may take before the first measurement.
const unmeasuredShare = 16

// Allowance lets one large task, such as a response, grow for as long as its process has memory left. It measures the
// process again whenever the task has taken half of what was left, so the task's own estimates may be rough.
// An Allowance belongs to one goroutine. The zero value has no limit.
type Allowance struct {
	limit  int64
	credit int64 // what the task may take before the next measurement
	later  int64 // what the task has announced and not allocated
	// Room, unless it is nil, replaces the measurement of the memory that is left.
	Room func() int64
}

// NewAllowance returns the Allowance of a task, given a result of [Limit].
func NewAllowance(limit int64) Allowance {
	return Allowance{limit: limit, credit: limit / unmeasuredShare}
}

// Take reports whether the task may allocate some bytes now, and further ones when it is complete.
func (a *Allowance) Take(now, later int64) bool {
	a.later += later
	a.credit -= now + later
	if a.limit == 0 || a.credit >= 0 {
		return true
	}
	wanted := now + a.later
	left := a.room(wanted) - wanted
	a.credit = left / 2
	return left >= 0
}

// room returns the memory that the process may still take. Garbage must not decide against a task, so room releases all of it
// before it reports less than wanted.
func (a *Allowance) room(wanted int64) int64 {
	if a.Room != nil {
		return a.Room()
	}
	left := measureRoom(a.limit)
	if left >= wanted {
		return left
	}
	runtime.GC() // a sync.Pool keeps its buffers for one more collection
	debug.FreeOSMemory()
	return measureRoom(a.limit)
}

// measureRoom returns the memory that is left below 15/16 of the container's limit. A container decides even if the limit is
// smaller, as it is for the processes that share one. Without a container, the process may grow to 1.25 times the limit, which
// is the same for a default budget.
func measureRoom(limit int64) int64 {
	container, err := memlimit.FromCgroup()
	if err == nil {
		return int64(container/16*15) - containerMemory()
	}
	values := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(values)
	return limit/4*5 - int64(values[0].Value.Uint64()-values[1].Value.Uint64())
}

// containerMemory returns the anonymous memory of all processes in this cgroup. It omits those that it cannot inspect.
func containerMemory() (bytes int64) {
	self, _ := procfs.Self()
	own, _ := self.Cgroups()
	all, _ := procfs.AllProcs()
	for _, p := range all {
		groups, _ := p.Cgroups()
		if slices.EqualFunc(groups, own, func(a, b procfs.Cgroup) bool { return a.Path == b.Path }) {
			status, _ := p.NewStatus()
			bytes += int64(status.RssAnon)
		}
	}
	return bytes
}
