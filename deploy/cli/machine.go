package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/dustin/go-humanize"

	"github.com/quartet-kv/quartet/services/lib/daemon"
)

// What a member needs of its machine.
const (
	syncTries     = 100
	syncWithin    = 2 * time.Second // for all tries
	syncBlock     = 4 << 10
	diskFreeMin   = 1 << 30 // stores refuse writes at 128 MiB, and merging files takes space first
	openFilesMin  = 10_000  // connections of clients are files too
	openFilesName = "process_max_fds"
)

// checkMachine checks the latency of the Raft log's disk, the space in the data directory, and the limit of open files.
func checkMachine(dir string, heartbeat time.Duration) []finding {
	times, err := syncTimes(consensusDir(dir))
	if err != nil {
		return []finding{{Check: "disk", Wrong: true, Result: err.Error(), Remedy: "set --data-dir to the member's data directory, and run as a user who can write to it"}}
	}
	all := []finding{judgeSyncs(times, heartbeat)}
	if usage, err := vfs.Default.GetDiskUsage(dir); err == nil {
		all = append(all, finding{Check: "disk space", Result: humanize.IBytes(usage.AvailBytes) + " free of " + humanize.IBytes(usage.TotalBytes)}.
			or(usage.AvailBytes < diskFreeMin, "enlarge the disk, or move other files off it; or compact history that no client needs (--auto-compaction-retention); writes are rejected when the disk is full"))
	}
	if limit, ok := openFilesMax(); ok {
		all = append(all, finding{Check: "open files", Result: fmt.Sprintf("the limit is %.0f", limit)}.
			or(limit < openFilesMin, fmt.Sprintf("raise the limit to %d or more (LimitNOFILE of systemd, ulimit -Hn)", openFilesMin)))
	}
	return all
}

// syncTimes is how long small writes take until they are on the disk, in order.
func syncTimes(dir string) (times []time.Duration, err error) {
	f, err := os.CreateTemp(dir, "quartet-doctor-*")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	block := make([]byte, syncBlock)
	for begin := time.Now(); len(times) < syncTries && time.Since(begin) < syncWithin; {
		start := time.Now()
		if _, err := f.Write(block); err != nil {
			return nil, err
		}
		if err := f.Sync(); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return times, nil
}

// judgeSyncs: a write waits for the disks of a majority, and a leader whose disk
// takes longer than a heartbeat comes near to losing its office.
func judgeSyncs(times []time.Duration, heartbeat time.Duration) finding {
	median, slow := times[len(times)/2], times[len(times)*95/100]
	unit := 10 * time.Microsecond
	result := fmt.Sprintf("fsync latency: median %v, p95 %v", median.Round(unit), slow.Round(unit))
	return finding{Check: "disk", Result: result}.or(slow > heartbeat, fmt.Sprintf(
		"the p95 exceeds the heartbeat interval of %v; use a dedicated SSD, or raise --heartbeat-interval and set --election-timeout to ten times that value", heartbeat))
}

// openFilesMax is the limit of this process, which Go raised as far as it may.
func openFilesMax() (float64, bool) {
	families, err := daemon.NewRegistry().Gather()
	for _, f := range families {
		if f.GetName() == openFilesName {
			return f.Metric[0].GetGauge().GetValue(), err == nil
		}
	}
	return 0, false
}
