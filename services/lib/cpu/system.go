package cpu

import (
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/quartet-kv/quartet/services/lib/cgroup"
)

// system reads the figures of the operating system. A file that is missing or unreadable sets no limit.
type system struct {
	root string // of the file system
	// mounts is read only once, because a machine with containers can have thousands.
	mounts []*procfs.MountInfo
}

func openSystem(root string) system {
	s := system{root: root}
	proc, err := procfs.NewFS(filepath.Join(root, "proc"))
	if err == nil {
		s.mounts, _ = proc.GetMounts()
	}
	s.mounts = slices.DeleteFunc(s.mounts, func(m *procfs.MountInfo) bool { return !strings.HasPrefix(m.FSType, "cgroup") })
	return s
}

func (s system) read() reading {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for invalid arguments
	r := reading{
		at:      time.Now(),
		used:    time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds(),
		machine: float64(runtime.NumCPU()),
		limit:   float64(runtime.GOMAXPROCS(0)),
	}
	proc, err := procfs.NewFS(filepath.Join(s.root, "proc"))
	if err == nil {
		stat, _ := proc.Stat()
		r.idle = stat.CPUTotal.Idle + stat.CPUTotal.Iowait
		if len(stat.CPU) > 0 {
			r.machine = float64(len(stat.CPU))
		}
		r.limit = min(r.limit, s.processLimit(proc))
	}
	r.limit = min(r.limit, r.machine)
	return r
}

// processLimit returns the cores that the affinity mask and the cgroups allow, or +Inf. The mask reflects a cpuset.
func (s system) processLimit(proc procfs.FS) float64 {
	limit := math.Inf(1)
	self, err := proc.Self()
	if err != nil {
		return limit
	}
	status, _ := self.NewStatus()
	if len(status.CpusAllowedList) > 0 {
		limit = float64(len(status.CpusAllowedList))
	}
	for _, dir := range cgroup.Dirs(s.mounts, self, "cpu") {
		limit = min(limit, quota(filepath.Join(s.root, dir)))
	}
	return limit
}

// quota returns the quota of one cgroup in cores, or +Inf. Version 2 has the quota and its period in one file, and version 1
// in two. Without a limit, the quota is "max" or -1.
func quota(dir string) float64 {
	var fields []string
	for _, name := range []string{"cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"} {
		text, _ := os.ReadFile(filepath.Join(dir, name))
		fields = append(fields, strings.Fields(string(text))...)
	}
	if len(fields) != 2 {
		return math.Inf(1)
	}
	allowed, _ := strconv.ParseFloat(fields[0], 64)
	interval, _ := strconv.ParseFloat(fields[1], 64)
	if allowed <= 0 || interval <= 0 {
		return math.Inf(1)
	}
	return allowed / interval
}
