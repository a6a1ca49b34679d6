//go:build !linux

package machines

import (
	"errors"
	"net/netip"
	"syscall"
)

func newHost(netip.Addr, bool) (*Host, error) { return nil, errors.ErrUnsupported }

func ownNamespaces() *syscall.SysProcAttr { return nil }

func settle() error { return errors.ErrUnsupported }
