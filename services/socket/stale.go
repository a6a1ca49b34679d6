package socket

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"time"
)

// probeTimeout limits the connection attempt that tests whether a unix socket has a listener.
const probeTimeout = time.Second

// listen is net.Listen, except that it replaces the socket file that a killed process left behind.
func listen(network, address string) (net.Listener, error) {
	l, err := net.Listen(network, address)
	if network != "unix" || !errors.Is(err, syscall.EADDRINUSE) || !isStale(address) {
		return l, err
	}
	if err := os.Remove(address); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return net.Listen(network, address)
}

// isStale reports whether path is a socket file without a listener.
func isStale(path string) bool {
	if strings.HasPrefix(path, "@") { // an abstract socket has no file
		return false
	}
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
		return false
	}
	c, err := net.DialTimeout("unix", path, probeTimeout)
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
