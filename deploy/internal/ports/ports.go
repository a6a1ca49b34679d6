// Package ports finds free loopback ports for clusters that run on this machine.
//
// A port must stay free while its member is down for a restart. The ports therefore lie below the
// kernel's range of ephemeral ports, where no outgoing connection can take them. In addition, each
// process reserves its own block of ports with a file lock, so that no other user of this package takes them.
package ports

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/quartet-kv/quartet/services/lib/durable"
)

// The ports that are given out, and how many a process holds.
const (
	lowest    = 20000
	highest   = 32000
	shareSize = 400
)

// own are this process's own, taken when the first are asked for.
var own struct {
	sync.Mutex
	share *os.File // locked as long as the process lives
	first int
	next  int // offset of the one to try next
}

// Free returns the first of n consecutive ports that are free on loopback.
// Those given out before come again last.
func Free(n int) (int, error) {
	own.Lock()
	defer own.Unlock()
	if own.share == nil {
		if err := takeShare(); err != nil {
			return 0, err
		}
	}
	for range shareSize {
		if own.next+n > shareSize {
			own.next = 0
		}
		first := own.first + own.next
		if allFree(first, n) {
			own.next += n
			return first, nil
		}
		own.next++
	}
	return 0, fmt.Errorf("no %d consecutive free ports from %d to %d", n, own.first, own.first+shareSize)
}

// takeShare locks a block that no other process holds. The block and the first port in it are random, because a
// stopped cluster has released its block, but needs the same ports when it restarts.
func takeShare() error {
	for _, block := range rand.Perm((highest - lowest) / shareSize) {
		first := lowest + block*shareSize
		f, err := durable.LockFile(filepath.Join(os.TempDir(), fmt.Sprintf("quartet-ports-%d.lock", first)), 0o666)
		if errors.Is(err, durable.ErrLocked) || os.IsPermission(err) { // the file may belong to another user
			continue
		} else if err != nil {
			return err
		}
		own.share, own.first, own.next = f, first, rand.IntN(shareSize)
		return nil
	}
	return fmt.Errorf("all ports from %d to %d are reserved by other processes", lowest, highest)
}

func allFree(first, n int) bool {
	for p := first; p < first+n; p++ {
		if CheckFree(Loopback(p)) != nil {
			return false
		}
	}
	return true
}

// CheckFree returns an error unless this process can listen on all TCP addresses at once.
func CheckFree(addrs ...string) error {
	for _, addr := range addrs {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			return err
		}
		defer l.Close()
	}
	return nil
}

// Loopback is the address of a port.
func Loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
