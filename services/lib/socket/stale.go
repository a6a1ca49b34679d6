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

// listen is net.Listen, except that it replaces a stale file at the path of a unix socket.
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

// isStale reports whether path holds no data and has no known listener. etcd removes whatever is at the path.
func isStale(path string) bool {
	if strings.HasPrefix(path, "@") { // an abstract socket has no file
		return false
	}
	info, err := os.Lstat(path)
	if err != nil {
		return false
	}
	switch info.Mode().Type() {
	case fs.ModeSocket, fs.ModeSymlink:
	case fs.ModeDir:
		return true // os.Remove refuses a directory that has entries
	default:
		return info.Mode().IsRegular() && info.Size() == 0
	}
	c, err := net.DialTimeout("unix", path, probeTimeout)
	if err == nil {
		c.Close()
	}
	// A socket that a run under another user has left behind denies the connection.
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EACCES)
}
