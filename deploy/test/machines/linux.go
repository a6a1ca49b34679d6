//go:build linux

package machines

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// prefixBits of the network that all hosts are on.
const prefixBits = 8

// newHost makes a network namespace, or takes this process's, and gives it a device
// and the address.
func newHost(addr netip.Addr, fresh bool) (*Host, error) {
	h := &Host{Addr: addr}
	made := make(chan error)
	go func() {
		// Namespaces belong to threads. This one ends with the goroutine, since it stays
		// locked to it.
		runtime.LockOSThread()
		made <- h.make(fresh)
	}()
	if err := <-made; err != nil {
		return nil, errors.Join(err, h.close())
	}
	return h, nil
}

func (h *Host) make(fresh bool) (err error) {
	if fresh {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("unshare: %w", err)
		}
		if h.namespace, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
	}
	if h.device, err = openTUN("wire"); err != nil {
		return err
	}
	// A long queue: this process may not get a turn at once.
	return ip("link set lo up", "link set wire up txqueuelen 10000", fmt.Sprintf("address add %s/%d dev wire", h.Addr, prefixBits))
}

const tunPath = "/dev/net/tun"

// openTUN makes a device of the calling thread's network namespace. Reads and writes
// are of one packet each.
func openTUN(name string) (*os.File, error) {
	fd, err := unix.Open(tunPath, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: tunPath, Err: err}
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), tunPath), nil
}

// ownNamespaces lets a child have its own network and mounts. Whoever is not root is
// root there.
func ownNamespaces() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	return attr
}

// settle makes the namespaces of this process fit for use: its mounts stay its own, and
// it has a loopback. It fails where hosts and disks could not be made.
func settle() error {
	for _, path := range []string{tunPath, "/dev/fuse"} {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		f.Close()
	}
	return errors.Join(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""), ip("link set lo up"))
}

// ip runs commands of ip in the calling thread's network namespace.
func ip(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip: %w: %s", err, out)
	}
	return nil
}
