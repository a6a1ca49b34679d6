// Package linuxonly uses a field that macOS does not have.
package linuxonly

import "syscall"

func attr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
