package compat

import "syscall"

// diesWithParent makes the kernel kill a child when the test process dies.
func diesWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
