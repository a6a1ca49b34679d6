package harness

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Usage is what the server processes of a cluster have used together.
type Usage struct {
	CPU     time.Duration // user and system, since each process started
	PeakRSS int64         // bytes: the sum of each process's highest resident set
}

// measured returns the processes whose usage counts: those that the harness controls, and Options.Processes.
func (c *Cluster) measured() []Process { return append(c.Processes(), c.opts.Processes...) }

// CPU returns the CPU time that each running process has used since it started, by name. Linux only.
func (c *Cluster) CPU() (map[string]time.Duration, error) {
	return perProcess(c.measured(), func(p Process) (time.Duration, error) { return processCPU(p.PID) })
}

// Usage sums over all processes that run now. Linux only.
func (c *Cluster) Usage() (Usage, error) {
	var u Usage
	cpu, err := c.CPU()
	if err != nil {
		return u, err
	}
	for _, p := range c.measured() {
		rss, err := processPeakRSS(p.PID)
		if err != nil {
			return u, fmt.Errorf("usage of process %s: %w", p.Name, err)
		}
		u.CPU += cpu[p.Name]
		u.PeakRSS += rss
	}
	return u, nil
}

// Footprint is the memory and disk use of one process.
type Footprint struct {
	// AnonBytes is the resident memory that no file backs, now.
	AnonBytes int64
	// WrittenBytes is what the process has sent to the storage layer since it started.
	WrittenBytes int64
}

// Footprints returns the Footprint of each running process, by name. Linux only.
func (c *Cluster) Footprints() (map[string]Footprint, error) {
	return perProcess(c.measured(), func(p Process) (Footprint, error) { return processFootprint(p.PID) })
}

// DataBytes returns the disk space that is allocated to all data directories.
func (c *Cluster) DataBytes() (total int64, err error) { return c.bytesOf("") }

// IndexBytes returns the disk space of the engines' files. It is 0 for etcd.
func (c *Cluster) IndexBytes() (total int64, err error) { return c.bytesOf("/index/") }

// bytesOf returns the disk space of the files whose path within a data directory contains part.
func (c *Cluster) bytesOf(part string) (total int64, err error) {
	const blockBytes = 512
	err = filepath.WalkDir(c.dataDir(""), func(path string, _ fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err == nil && strings.Contains(strings.TrimPrefix(path, c.dataDir("")), part) {
			err = syscall.Lstat(path, &stat)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a server has just removed the file
		}
		total += stat.Blocks * blockBytes
		return err
	})
	return total, err
}

// Activity is what the kernel has counted for one process since the process started.
type Activity struct {
	// Writes is the number of system calls of the write family, on files and sockets alike.
	Writes int64
	// ReadBytes is the number of bytes that the system calls of the read family have returned.
	ReadBytes int64
}

// Activities returns the Activity of each running process, by name. Linux only.
func (c *Cluster) Activities() (map[string]Activity, error) {
	return perProcess(c.measured(), func(p Process) (Activity, error) { return processActivity(p.PID) })
}

// perProcess returns a reading of each process, by name.
func perProcess[T any](processes []Process, read func(Process) (T, error)) (_ map[string]T, err error) {
	all := make(map[string]T)
	for _, p := range processes {
		if all[p.Name], err = read(p); err != nil {
			return nil, fmt.Errorf("usage of process %s: %w", p.Name, err)
		}
	}
	return all, nil
}
