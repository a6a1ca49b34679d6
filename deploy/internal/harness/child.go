package harness

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"
)

// childWithin limits each wait for a Child.
const childWithin = time.Minute

// Child is one run of a program. A Cluster starts its processes as children, and a test that chooses
// the directory, the environment or the program of each run calls Spawn itself.
type Child struct {
	cmd     *exec.Cmd
	logPath string
	logFrom int64 // the offset at which the output of this run begins

	done chan struct{} // closed at the exit
	err  error         // of cmd.Wait; valid once done is closed
}

// Spawn starts a command, and appends both of its output streams to a file. The caller must end the process.
// On Linux, the kernel also kills the process if the caller dies.
func Spawn(cmd *exec.Cmd, logPath string) (*Child, error) {
	log, err := os.OpenFile(logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	c := &Child{cmd: cmd, logPath: logPath, done: make(chan struct{})}
	c.logFrom, err = log.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = processAttr()
	started := make(chan error)
	go func() {
		defer close(c.done)
		runtime.LockOSThread() // see invariant 4
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		c.err = cmd.Wait()
	}()
	err = <-started
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Signal sends a signal to the process. It fails if the process has exited.
func (c *Child) Signal(sig syscall.Signal) error { return c.cmd.Process.Signal(sig) }

// Kill sends SIGKILL unless the process has exited, and waits for the exit.
func (c *Child) Kill() {
	_ = c.Signal(syscall.SIGKILL) // it fails only after the exit
	_ = c.Wait(context.Background())
}

// Exited reports whether the process has exited.
func (c *Child) Exited() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// Wait waits for the exit of the process. The error is an *exec.ExitError if the process has failed.
func (c *Child) Wait(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, childWithin)
	defer cancel()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return fmt.Errorf("wait for the exit of %s: %w", c.cmd, ctx.Err())
	}
}

// Output returns the output of the process so far, without that of earlier runs with the same file.
func (c *Child) Output() string {
	text, _ := os.ReadFile(c.logPath) // a deleted file counts as empty
	return string(text[min(c.logFrom, int64(len(text))):])
}
