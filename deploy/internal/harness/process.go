package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	exitWithin = 15 * time.Second      // after a signal that ends a process
	pollEvery  = 10 * time.Millisecond // of a file or of a foreign process
)

var errNotRunning = errors.New("not running")

// Process is one server process of a cluster.
type Process struct {
	Name    string
	PID     int
	Address string // the address of a daemon in split; else empty
	Command string // its command line
	LogPath string // empty for a daemon of split that its supervisor started
}

// process is a Process that the harness controls: its own child, or a child of the supervisor of a split cluster.
type process struct {
	Process
	argv   []string
	within []string    // see Place.Command
	child  *Child      // nil for a child of the supervisor, and before the start
	told   atomic.Bool // to end, by the test
}

// start runs p.argv in dir with further variables, and appends its output to dir/NAME.log.
func (p *process) start(dir string, env []string) (err error) {
	argv := slices.Concat(p.within, p.argv)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	p.LogPath = filepath.Join(dir, p.Name+".log")
	p.child, err = Spawn(cmd, p.LogPath)
	if err != nil {
		return fmt.Errorf("start process %s: %w", p.Name, err)
	}
	p.PID = cmd.Process.Pid
	p.Command = strings.Join(p.argv, " ")
	return nil
}

func (p *process) running() bool {
	if p.child != nil {
		return !p.child.Exited()
	}
	return p.PID != 0 && pidRunning(p.PID)
}

func (p *process) signal(sig syscall.Signal) error {
	if !p.running() {
		return fmt.Errorf("signal %v to process %s: %w", sig, p.Name, errNotRunning)
	}
	if err := syscall.Kill(p.PID, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal %v to process %s (%d): %w", sig, p.Name, p.PID, err)
	}
	return nil
}

func (p *process) waitExit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, exitWithin)
	defer cancel()
	return waitFor(ctx, "exit of process "+p.Name, func() (bool, error) { return !p.running(), nil })
}

// waitFor polls cond until it holds, ctx ends or cond fails for good.
func waitFor(ctx context.Context, what string, cond func() (bool, error)) error {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		ok, err := cond()
		if ok {
			return nil
		}
		if err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		}
	}
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

func cutLines(text string, width int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if len(line) > width {
			lines[i] = line[:width] + "..."
		}
	}
	return strings.Join(lines, "\n")
}
