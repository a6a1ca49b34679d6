package budget

import (
	"cmp"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/prometheus/procfs"

	"github.com/quartet-kv/quartet/services/lib/cgroup"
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
		self, _ := procfs.Self() // memlimit has just read these files
		mounts, _ := self.MountInfo()
		if dirs := cgroup.Dirs(mounts, self, "memory"); len(dirs) > 0 {
			return cgroupRoom(int64(container), dirs)
		}
	}
	values := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(values)
	return limit/4*5 - int64(values[0].Value.Uint64()-values[1].Value.Uint64())
}

// cgroupRoom returns the least memory that any of the cgroups has left below 15/16 of its limit. container is the smallest
// of these limits. The page cache and the kernel's caches count as free, and the files of a tmpfs as used.
// Version 1 does not say which kernel memory is a cache, but most of it is.
func cgroupRoom(container int64, dirs []string) int64 {
	room := container / 16 * 15
	for _, dir := range dirs {
		n := readNumbers(dir, "memory.stat", "memory.max", "memory.current", "memory.usage_in_bytes", "memory.kmem.usage_in_bytes")
		limit := n["memory.max"]
		used := n["memory.current"] - n["active_file"] - n["inactive_file"] - n["slab_reclaimable"]
		if usage, v1 := n["memory.usage_in_bytes"]; v1 {
			limit = cmp.Or(n["hierarchical_memory_limit"], container) // it includes the ancestors that a namespace hides
			used = usage - n["total_active_file"] - n["total_inactive_file"] - n["memory.kmem.usage_in_bytes"]
		}
		if limit > 0 {
			room = min(room, limit/16*15-used)
		}
	}
	return room
}

// readNumbers returns the numbers in the files of a cgroup, by the name on their line, or else by the name of their file.
func readNumbers(dir string, files ...string) map[string]int64 {
	numbers := map[string]int64{}
	for _, file := range files {
		text, _ := os.ReadFile(filepath.Join(dir, file)) // each version lacks the files of the other
		for line := range strings.Lines(string(text)) {
			name, number, named := strings.Cut(line, " ")
			if !named {
				name, number = file, line
			}
			numbers[name], _ = strconv.ParseInt(strings.TrimSpace(number), 10, 64) // "max" becomes 0
		}
	}
	return numbers
}
