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
	// Room returns the memory that is left. It may work harder if that is less than wanted.
	Room func(wanted int64) int64
}

// NewAllowance returns the Allowance of a task, given a result of [Limit].
func NewAllowance(limit int64) Allowance {
	return Allowance{limit: limit, credit: limit / unmeasuredShare, Room: func(wanted int64) int64 { return room(limit, wanted) }}
}

// Take reports whether the task may allocate some bytes now, and further ones when it is complete.
func (a *Allowance) Take(now, later int64) bool {
	a.later += later
	a.credit -= now + later
	if a.limit == 0 || a.credit >= 0 {
		return true
	}
	wanted := now + a.later
	left := a.Room(wanted) - wanted
	a.credit = left / 2
	return left >= 0
}

// room returns the memory that the process may still take. Garbage must not decide against a task, so room releases all of it
// before it reports less than wanted.
func room(limit, wanted int64) int64 {
	left := measureRoom(limit)
	if left >= wanted {
		return left
	}
	runtime.GC() // a sync.Pool keeps its buffers for one more collection
	debug.FreeOSMemory()
	return measureRoom(limit)
}

// measureRoom returns the memory that is left below five quarters of the limit, and below fifteen sixteenths of the container's
// limit. By default, these two are equal.
func measureRoom(limit int64) int64 {
	values := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(values)
	left := limit/4*5 - int64(values[0].Value.Uint64()-values[1].Value.Uint64())
	container, err := memlimit.FromCgroup()
	if err != nil {
		return left
	}
	return min(left, int64(container/16*15)-containerMemory())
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
