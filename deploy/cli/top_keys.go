package cli

import (
	"bytes"
	"os"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// quitKeys are q, Q, Ctrl-C and Ctrl-\. A terminal in raw mode sends no signal for the last two.
const quitKeys = "qQ\x03\x1c"

// quitOnKey puts the keyboard into raw mode, and calls quit when one of quitKeys is pressed. The caller must call
// restore, which is nil if the keys cannot be read: the keyboard is no terminal, or the process is in the background.
// The reading goroutine stays until the next quit key or the end of the process.
func quitOnKey(keyboard *os.File, quit func()) (restore func()) {
	fd := int(keyboard.Fd())
	// The kernel stops a background process that changes the mode of its terminal.
	own, _ := unix.Getpgid(0) // this process exists
	if foreground, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err == nil && foreground != own {
		return nil
	}
	before, err := term.MakeRaw(fd)
	if err != nil {
		return nil
	}
	go func() {
		defer quit()
		for key := make([]byte, 1); !bytes.ContainsAny(key, quitKeys); {
			if _, err := keyboard.Read(key); err != nil {
				return
			}
		}
	}()
	return func() { _ = term.Restore(fd, before) } // fails only if the terminal is gone
}
