//go:build !linux

package compat

import "syscall"

// diesWithParent has no effect, because only Linux can kill a child when its parent dies.
func diesWithParent() *syscall.SysProcAttr { return nil }
