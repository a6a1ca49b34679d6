package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// cpuPeriodMicros is the kernel's default period of a CPU quota.
	cpuPeriodMicros = 100_000
)

// LimitCPU moves running processes into one new cgroup, where they share a quota of the given number of cores.
// Close removes the cgroup. LimitCPU needs Linux and the permission to create cgroups.
func (c *Cluster) LimitCPU(cores float64, names ...string) error {
	parent, quotaFile := cgroupRoot, "cpu.max"
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err != nil { // cgroup v1
		parent, quotaFile = filepath.Join(cgroupRoot, "cpu"), "cpu.cfs_quota_us"
	}
	dir, err := os.MkdirTemp(parent, "quartet-")
	if err != nil {
		return fmt.Errorf("create a cgroup to limit the CPU, which needs root: %w", err)
	}
	c.mu.Lock()
	c.mu.cgroups = append(c.mu.cgroups, dir)
	c.mu.Unlock()
	write := func(file string, value int) error {
		return os.WriteFile(filepath.Join(dir, file), []byte(strconv.Itoa(value)), 0)
	}
	err = write(quotaFile, int(cores*cpuPeriodMicros))
	for _, name := range names {
		p := c.process(name)
		if p == nil {
			return fmt.Errorf("unknown process %q", name)
		}
		err = errors.Join(err, write("cgroup.procs", p.PID))
	}
	return err
}

// removeCgroups removes the cgroups of LimitCPU. Their processes must have exited.
func (c *Cluster) removeCgroups() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, dir := range c.mu.cgroups {
		err = errors.Join(err, os.Remove(dir))
	}
	c.mu.cgroups = nil
	return err
}
