package split

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// stopGrace is how long a process may take to end when asked to.
const stopGrace = 10 * time.Second

// The kernel kills the children of a killed supervisor, which takes a moment. orphanGrace limits how long the next
// start waits for each of them, and orphanPoll is the interval between its checks.
const (
	orphanGrace = 2 * time.Second
	orphanPoll  = 10 * time.Millisecond
)

// process is one daemon to run.
type process struct {
	name, addr string
	args       []string // after the program's own path
}

// row is the process as the table has it, before it is started.
func (p process) row(program string) Row {
	return Row{Name: p.name, Address: p.addr, Command: append([]string{program}, p.args...)}
}

type child struct {
	process
	cmd  *exec.Cmd
	done chan struct{} // closed when it has ended
	// stopping is set before the supervisor sends SIGTERM.
	stopping atomic.Bool
}

// supervise starts the processes in order, writes the table and waits for ctx;
// then it ends them in reverse order.
//
// It runs on one locked OS thread: the kernel's promise to kill the children
// with their parent is tied to the thread that made them.
func supervise(ctx context.Context, dir string, log *slog.Logger, processes []process) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var children []*child
	defer func() { stopAll(children, log) }()
	rows := make([]Row, 0, len(processes))
	for _, p := range processes {
		c, err := start(dir, self, p, log)
		if err != nil {
			return fmt.Errorf("start %s: %w", p.name, err)
		}
		children = append(children, c)
		row := p.row(self)
		row.PID = c.cmd.Process.Pid
		rows = append(rows, row)
	}
	if err := writeTable(dir, rows); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// start starts a process whose output is appended to its file in logs/. If the process exits before the supervisor stops
// it, a warning reports the cause.
func start(dir, self string, p process, log *slog.Logger) (*child, error) {
	logs := filepath.Join(dir, "logs")
	if err := os.MkdirAll(logs, 0o755); err != nil {
		return nil, err
	}
	out, err := os.OpenFile(filepath.Join(logs, p.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) // a log can name keys
	if err != nil {
		return nil, err
	}
	defer out.Close()
	offset, err := out.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	c := &child{process: p, done: make(chan struct{})}
	c.cmd = exec.Command(self, p.args...)
	// Only the supervisor reports to systemd: a child would report the whole cluster as ready or stopping.
	c.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "NOTIFY_SOCKET=") })
	c.cmd.Stdout, c.cmd.Stderr = out, io.Writer(out)
	// A group of its own: Ctrl-C reaches this process, which ends the others in
	// order.
	c.cmd.SysProcAttr = childAttr()
	if err := c.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(c.done)
		err := c.cmd.Wait()
		// A process that is still starting has no signal handler yet, and dies of the SIGTERM.
		status, _ := c.cmd.ProcessState.Sys().(syscall.WaitStatus)
		if c.stopping.Load() && (err == nil || status.Signal() == syscall.SIGTERM) {
			log.Info("process stopped", "name", p.name)
			return
		}
		if c.cmd.ProcessState.ExitCode() == 1 { // after a signal or a panic, the log does not end with an error
			err = lastError(out.Name(), offset)
		}
		log.Warn("process exited and will not be restarted", "name", p.name, "state", c.cmd.ProcessState.String(), "err", err, "log", out.Name())
	}()
	return c, nil
}

// lastError returns the error with which a failed daemon has ended its log. The daemon's output begins at offset.
// An error in plain text follows the program's name, and can have several lines. A structured log has it in the last record.
func lastError(path string, offset int64) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	output := "\n" + strings.TrimSpace(string(content[min(int(offset), len(content)):]))
	if _, text, found := strings.Cut(output, "\nquartet: "); found {
		return errors.New(text)
	}
	return errors.New(output[strings.LastIndex(output, "\n")+1:])
}

// stopAll asks the children to end, last started first, and kills those that
// take too long.
func stopAll(children []*child, log *slog.Logger) {
	deadline := time.After(stopGrace)
	for i := len(children) - 1; i >= 0; i-- {
		c := children[i]
		c.stopping.Store(true)
		_ = c.cmd.Process.Signal(syscall.SIGTERM)
		_ = c.cmd.Process.Signal(syscall.SIGCONT) // a paused one must hear it
		select {
		case <-c.done:
		case <-deadline:
			log.Warn("process did not stop in time and was killed", "name", c.name)
			deadline = time.After(0)
			_ = c.cmd.Process.Kill()
			<-c.done
		}
	}
}

// ends reports whether the process of a row has ended, or ends within orphanGrace.
func ends(r Row) bool {
	for deadline := time.Now().Add(orphanGrace); alive(r); time.Sleep(orphanPoll) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
