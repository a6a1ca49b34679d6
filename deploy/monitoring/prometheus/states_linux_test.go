package prometheus

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/machines"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// state is a fault of the first count processes of one kind.
type state struct {
	daemon, fault string
	count         int
}

// served reports whether clients are served although the processes are dead or frozen.
func (s state) served() bool {
	return s.count == 1 || (s.count == 2 && s.daemon != "member" && s.daemon != "consensusd")
}

func TestSignalsOfCompactMembers(t *testing.T) { checkStates(t, "main", "member") }

func TestSignalsOfSeparateDaemons(t *testing.T) {
	checkStates(t, "", "consensusd", "stored", "leased", "gatewayd")
}

// checkStates takes one cluster through all states. Its Prometheus also scrapes a healthy cluster.
func checkStates(t *testing.T, label string, daemons ...string) {
	tier.Prometheus.Require(t)
	binaries := harness.NewBinaries(t.TempDir())
	env, err := binaries.Environment(t.Context(), []harness.Kind{harness.Compact})
	must(t, err)
	inside, err := machines.InOwnNamespaces(t, env...)
	must(t, err)
	if !inside {
		return
	}
	c := startWatched(t, binaries, label, daemons)
	c.await("the start", c.green)
	for _, daemon := range daemons {
		for _, fault := range []string{"dead", "frozen", "full"} {
			for count := 1; count <= 3 && (fault != "full" || hasDisk(daemon)); count++ {
				c.checkState(state{daemon, fault, count})
			}
		}
		if daemon == "member" || daemon == "stored" {
			c.checkState(state{daemon, "nearly full", 1})
		}
	}
}

func hasDisk(daemon string) bool { return daemon != "leased" && daemon != "gatewayd" }

func (c *watched) checkState(s state) {
	var struck []string
	for i := range s.count {
		name := fmt.Sprint(s.daemon, i+1)
		struck = append(struck, name)
		switch s.fault {
		case "dead":
			must(c.t, c.Kill(c.t.Context(), name))
		case "frozen":
			must(c.t, c.Pause(name))
		case "full":
			c.resizeDisk(name, 0)
		case "nearly full":
			c.resizeDisk(name, 145<<20)
		}
	}
	c.await(fmt.Sprint(s), func(ctx context.Context) error { return c.reported(ctx, s) })
	if !slices.Contains(struck, "member3") && !slices.Contains(struck, "gatewayd3") {
		_, err := get(c.t.Context(), endpoint+"/livez")
		must(c.t, err)
	}
	for _, name := range struck {
		switch s.fault {
		case "frozen":
			must(c.t, c.Resume(name))
		case "full", "nearly full":
			c.resizeDisk(name, ampleBytes)
		}
	}
	c.await(fmt.Sprint("the end of ", s), func(ctx context.Context) error {
		for _, name := range struck {
			_, exited := c.Exited(name)
			if exited {
				must(c.t, c.Restart(name))
			}
		}
		return c.green(ctx)
	})
}

// reported returns an error unless all signals agree with the probe. A full disk may or may not have stopped the writes yet.
func (c *watched) reported(ctx context.Context, s state) error {
	got := c.signals(ctx)
	says := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(got.status, "\n"+w) })
	}
	served := got.probe == nil
	ticket := says("DEGRADED", "DOWN") && len(got.tickets) > 0 && len(got.pages) == 0 && (got.health == nil || s.count == 3)
	page := (says("FAILING", "ALARM", "DOWN leased") || (got.status == "" && s.count == 3)) && len(got.pages) > 0 && got.health != nil
	if got.prometheus != nil || len(got.doctor) == 0 || (served && !ticket) || (!served && !page) || (s.fault != "full" && served != s.served()) {
		return errors.New(got.String())
	}
	c.t.Logf("%v: served=%t pages=%v tickets=%v health=%v", s, served, got.pages, got.tickets, got.health)
	return nil
}

// ampleBytes is the free space of a disk without a fault.
const ampleBytes = 8 << 30

// mountDisk gives a process a disk of its own. The padding keeps a full disk above the smallest size that a daemon believes.
func (c *watched) mountDisk(process string) (dataDir string) {
	dir := filepath.Join(c.disks, process)
	must(c.t, os.Mkdir(dir, 0o700))
	must(c.t, syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprint("size=", uint64(ampleBytes))))
	c.t.Cleanup(func() { must(c.t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	must(c.t, os.WriteFile(filepath.Join(dir, "padding"), make([]byte, 32<<20), 0o600))
	return filepath.Join(dir, "data")
}

// resizeDisk sets the free space of a disk. It tries again if the process has written meanwhile.
func (c *watched) resizeDisk(process string, free uint64) {
	dir := filepath.Join(c.disks, process)
	c.await("the size of "+process, func(context.Context) error {
		var disk syscall.Statfs_t
		must(c.t, syscall.Statfs(dir, &disk))
		return syscall.Mount("", dir, "", syscall.MS_REMOUNT, fmt.Sprint("size=", (disk.Blocks-disk.Bfree)*uint64(disk.Bsize)+free))
	})
}
