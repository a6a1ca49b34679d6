package cli

import (
	"bytes"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// A terminal in raw mode sends no signal for Ctrl-C, Ctrl-\ and Ctrl-Z.
const (
	// quitKeys are q, Q, Ctrl-C and Ctrl-\.
	quitKeys = "qQ\x03\x1c"
	// suspendKey is Ctrl-Z.
	suspendKey = '\x1a'
)

// foregroundPoll is the interval at which a suspended process checks whether it has its terminal again. It cannot wait
// for SIGCONT: the kernel ignores the suspension of a process without a shell, and "bg" sends that signal too.
const foregroundPoll = 100 * time.Millisecond

// rawKeyboard switches a terminal between raw mode and its former mode.
type rawKeyboard struct {
	fd int

	mu     sync.Mutex
	before *term.State // nil while the terminal has its former mode
	closed bool
}

// quitOnKey puts the keyboard into raw mode, and calls quit when one of quitKeys is pressed. At suspendKey, it restores
// the mode and calls suspend, and continues once the process is in the foreground. The caller must call restore, which is
// nil if the keys cannot be read: the keyboard is no terminal, or the process is in the background.
// The reading goroutine stays until the next quit key or the end of the process.
func quitOnKey(keyboard *os.File, quit, suspend func()) (restore func()) {
	k := &rawKeyboard{fd: int(keyboard.Fd())}
	if !k.inForeground() || !k.enter() {
		return nil
	}
	go func() {
		defer quit()
		for key := make([]byte, 1); !bytes.ContainsAny(key, quitKeys); {
			if _, err := keyboard.Read(key); err != nil {
				return
			}
			if key[0] != suspendKey {
				continue
			}
			k.leave(false)
			suspend()
			for time.Sleep(foregroundPoll); !k.inForeground(); {
				time.Sleep(foregroundPoll)
			}
			if !k.enter() {
				return
			}
		}
	}()
	return func() { k.leave(true) }
}

// suspendJob stops the process group, as a terminal does at Ctrl-Z.
func suspendJob() { _ = unix.Kill(0, unix.SIGTSTP) } // a process may always signal itself

// inForeground reports whether the process can use the terminal. The kernel stops a background process that reads its
// terminal or changes the mode.
func (k *rawKeyboard) inForeground() bool {
	own, _ := unix.Getpgid(0) // this process exists
	foreground, err := unix.IoctlGetInt(k.fd, unix.TIOCGPGRP)
	return err != nil || foreground == own
}

// enter selects raw mode, and reports whether it has succeeded.
func (k *rawKeyboard) enter() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.closed {
		k.before, _ = term.MakeRaw(k.fd) // nil after an error
	}
	return k.before != nil
}

// leave restores the former mode. After a final call, enter fails.
func (k *rawKeyboard) leave(final bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.before != nil {
		_ = term.Restore(k.fd, k.before) // fails only if the terminal is gone
	}
	k.before, k.closed = nil, k.closed || final
}
