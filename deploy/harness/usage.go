package harness

import (
	"fmt"
	"time"
)

// Usage is what the server processes of a cluster have used together.
type Usage struct {
	CPU     time.Duration // user and system, since each process started
	PeakRSS int64         // bytes: the sum of each process's highest resident set
}

// CPU is what each process that runs now has used since it started, by name. Linux only.
func (c *Cluster) CPU() (map[string]time.Duration, error) {
	all := make(map[string]time.Duration)
	for _, p := range c.Processes() {
		cpu, err := processCPU(p.PID)
		if err != nil {
			return nil, fmt.Errorf("usage of process %s: %w", p.Name, err)
		}
		all[p.Name] = cpu
	}
	return all, nil
}

// Usage sums over all processes that run now. Linux only.
func (c *Cluster) Usage() (Usage, error) {
	var u Usage
	cpu, err := c.CPU()
	if err != nil {
		return u, err
	}
	for _, p := range c.Processes() {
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
	all := make(map[string]Footprint)
	for _, p := range c.Processes() {
		f, err := processFootprint(p.PID)
		if err != nil {
			return nil, fmt.Errorf("footprint of process %s: %w", p.Name, err)
		}
		all[p.Name] = f
	}
	return all, nil
}
