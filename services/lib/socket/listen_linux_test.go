package socket

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func listenFor(t *testing.T, kind Kind) net.Listener {
	t.Helper()
	l, err := ListenFor(kind, "127.0.0.1:0", slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// connect returns the accepted end of a new connection. The dialing end is closed, to save its descriptor.
func connect(t *testing.T, l net.Listener) net.Conn {
	t.Helper()
	dialed, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	defer dialed.Close()
	must(t, l.(*listener).Listener.(*net.TCPListener).SetDeadline(time.Now().Add(10*time.Second))) // Accept skips a refused connection
	c, err := l.Accept()
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func TestOnlyPeerConnectionsHaveUserTimeout(t *testing.T) {
	for kind, want := range map[Kind]time.Duration{Client: 0, Metrics: 0, Peer: peerUnacknowledgedMax} {
		raw, err := connect(t, listenFor(t, kind)).(syscall.Conn).SyscallConn()
		must(t, err)
		var ms int
		must(t, raw.Control(func(fd uintptr) { ms, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) }))
		must(t, err)
		if got := time.Duration(ms) * time.Millisecond; got != want {
			t.Errorf("%v: TCP_USER_TIMEOUT is %v, want %v", kind, got, want)
		}
	}
}

func limitDescriptors(t *testing.T, descriptors uint64) {
	t.Helper()
	var limit syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: descriptors, Max: limit.Max}))
	t.Cleanup(func() { must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)) })
	process.mu.Lock()
	defer process.mu.Unlock()
	process.peak = 0 // forgets the files of earlier tests
}

func TestClientsGetAsManyConnectionsAsInEtcd(t *testing.T) {
	const etcdLimit = 1024 - 150
	limitDescriptors(t, 1024)
	client, peer, metrics := listenFor(t, Client), listenFor(t, Peer), listenFor(t, Metrics)
	process.measure()
	limit := Usages()[Client].Limit
	if limit < etcdLimit {
		t.Fatalf("the limit is %d, want at least %d", limit, etcdLimit)
	}
	for range etcdLimit {
		connect(t, client)
	}
	for range guarantees[Peer].least {
		connect(t, peer)
	}
	connect(t, metrics)
	free := descriptorLimit() - openDescriptors()
	if free < reserveMin {
		t.Errorf("%d descriptors are free, want at least %d", free, reserveMin)
	}
}

func TestConnectionsYieldToGrowingNumberOfFiles(t *testing.T) {
	limitDescriptors(t, 256)
	l := listenFor(t, Client)
	process.measure()
	var conns []net.Conn
	for range 100 {
		conns = append(conns, connect(t, l))
	}
	// These files do not fit beside the connections.
	for i := range 200 {
		f, err := os.Open(os.DevNull)
		must(t, err)
		defer f.Close()
		if i%5 == 0 {
			process.measure()
		}
	}
	if _, err := conns[0].Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the oldest connection was closed: %v", err)
	}
	for _, c := range conns {
		c.Close()
	}
	if u := Usages()[0]; u.Open != 0 || u.Refused == 0 {
		t.Errorf("usage after closing all connections: %+v", u)
	}
}

// A store closes all its files and opens them again after a state transfer, and during an engine swap.
func TestConnectionsLeaveRoomForFilesThatAreReopened(t *testing.T) {
	const files = 300
	limitDescriptors(t, 512)
	l := listenFor(t, Client)
	openAndClose := func() {
		for range files {
			f, err := os.Open(os.DevNull)
			must(t, err)
			defer f.Close()
		}
		process.measure()
	}
	openAndClose()
	process.measure()
	limit := Usages()[Client].Limit
	for range limit - 4 { // a count during connect sees its two descriptors as files
		connect(t, l)
	}
	openAndClose()

	process.mu.Lock()
	process.peakAt = process.peakAt.Add(-peakHold)
	process.mu.Unlock()
	process.measure()
	later := Usages()[Client].Limit
	if later < limit+files {
		t.Errorf("the limit is %d long after the files were closed, want at least %d", later, limit+files)
	}
}
