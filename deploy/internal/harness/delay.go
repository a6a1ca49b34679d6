package harness

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"time"
)

// A delayed connection holds at most delayedReadsMax reads of delayedReadBytes in each direction.
const (
	delayedReadsMax  = 4096
	delayedReadBytes = 256 << 10
)

// slowSyncCommand returns the command that runs a program with slow syncs, or nil. The program stays the caller's child.
func slowSyncCommand(delay time.Duration) []string {
	if delay == 0 {
		return nil
	}
	const calls = "fsync,fdatasync"
	return []string{
		"strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output=" + os.DevNull, "--trace=" + calls,
		fmt.Sprintf("--inject=%s:delay_exit=%dus", calls, delay.Microseconds()),
	}
}

// delay puts a proxy in front of a peer address, if the options ask for a round trip.
func (c *Cluster) delay(peer string) error {
	if c.opts.PeerRoundTrip == 0 {
		return nil
	}
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	if c.delayers == nil {
		c.delayers = map[string]net.Listener{}
	}
	c.delayers[peer] = listener
	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			go connectDelayed(caller, peer, c.opts.PeerRoundTrip/2)
		}
	}()
	return nil
}

// advertised returns the address at which other processes reach a peer address.
func (c *Cluster) advertised(peer string) string {
	listener := c.delayers[peer]
	if listener == nil {
		return peer
	}
	return listener.Addr().String()
}

// connectDelayed connects a caller to an address, until either side closes its connection.
func connectDelayed(caller net.Conn, address string, oneWay time.Duration) {
	server, err := new(net.Dialer).DialContext(context.Background(), "tcp", address)
	if err != nil {
		_ = caller.Close() // nothing was written
		return
	}
	go copyDelayed(server, caller, oneWay)
	copyDelayed(caller, server, oneWay)
}

// copyDelayed writes each read of from after a delay. When from ends, it writes the rest and closes to.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	type read struct {
		at   time.Time
		data []byte
	}
	reads := make(chan read, delayedReadsMax)
	go func() {
		defer to.Close()
		for r := range reads {
			time.Sleep(delay - time.Since(r.at))
			_, _ = to.Write(r.data) // the opposite direction notices a broken connection
		}
	}()
	defer close(reads)
	buffer := make([]byte, delayedReadBytes)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		reads <- read{time.Now(), bytes.Clone(buffer[:n])}
	}
}
