//go:build !linux

package socket

import (
	"net"
	"time"
)

func direct(c net.Conn, _ time.Duration) net.Conn { return c }
