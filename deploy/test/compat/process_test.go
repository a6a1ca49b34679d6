package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// process is a server process that can be stopped and started again, with any program.
type process struct {
	name string
	args []string
	dir  string // the working directory, which also holds the log

	cmd    *exec.Cmd     // nil unless the process is expected to run
	exited chan struct{} // closed when cmd has exited
}

// start starts the process and does not wait for it to be ready.
func (p *process) start(t *testing.T, program string) {
	t.Helper()
	log, err := os.OpenFile(p.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(t, err)
	defer log.Close()
	cmd := command(t.Context(), p.dir, nil, append([]string{program}, p.args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = diesWithParent()
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		// The kernel sends Pdeathsig when the thread that started the process exits.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // cmd.ProcessState has the result
	}()
	must(t, <-started)
	p.cmd, p.exited = cmd, exited
}

// stop sends SIGTERM and waits for a clean exit.
func (p *process) stop(t *testing.T) {
	t.Helper()
	must(t, p.cmd.Process.Signal(syscall.SIGTERM))
	if state := p.wait(t); !state.Success() {
		t.Fatalf("%s did not stop cleanly: %v", p.name, state)
	}
}

// wait waits until the process exits.
func (p *process) wait(t *testing.T) *os.ProcessState {
	t.Helper()
	select {
	case <-p.exited:
	case <-time.After(waitTimeout):
		t.Fatalf("%s did not exit within %v", p.name, waitTimeout)
	}
	state := p.cmd.ProcessState
	p.cmd = nil
	return state
}

// crashed reports whether the process has exited although it is expected to run.
func (p *process) crashed() bool {
	select {
	case <-p.exited:
		return p.cmd != nil
	default:
		return false
	}
}

func (p *process) logPath() string { return filepath.Join(p.dir, p.name+".log") }

// log returns the output of all runs of the process.
func (p *process) log() string {
	text, _ := os.ReadFile(p.logPath()) // a process that never ran has no log
	return string(text)
}
