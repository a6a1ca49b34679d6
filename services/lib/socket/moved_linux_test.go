package socket

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"
)

// answerQuery serves one DNS query over a stream. It resolves every name to ip, or to nothing if ip is nil.
func answerQuery(conn net.Conn, ip *[4]byte) {
	defer conn.Close()
	query := make([]byte, 512)
	n, err := conn.Read(query)
	var m dnsmessage.Message
	if err != nil || m.Unpack(query[2:n]) != nil {
		return
	}
	m.Response = true
	m.Authoritative = true
	q := m.Questions[0]
	if q.Type == dnsmessage.TypeA && ip != nil {
		m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: *ip}}}
	}
	packed, _ := m.Pack() // an error here or below fails the lookup
	_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(packed))), packed...))
}

// listenFull returns a listener that ignores handshakes until Accept is called.
func listenFull(t *testing.T) *net.TCPListener {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	raw, err := l.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) { must(t, unix.Listen(int(fd), 0)) }))
	first, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { first.Close() })
	return l
}

// awaitRetransmission returns when the kernel has repeated a SYN to the port.
func awaitRetransmission(ctx context.Context, t *testing.T, port int) {
	t.Helper()
	for ; ; time.Sleep(10 * time.Millisecond) {
		must(t, ctx.Err())
		table, err := os.ReadFile("/proc/net/tcp")
		must(t, err)
		_, row, found := strings.Cut(string(table), fmt.Sprintf(":%04X 02 ", port))
		if found && strings.Fields(row)[2] != "00000000" {
			return
		}
	}
}

func TestNameMovesDuringTheHandshake(t *testing.T) {
	var current atomic.Pointer[[4]byte]
	original := net.DefaultResolver
	defer func() { net.DefaultResolver = original }()
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerQuery(server, current.Load())
		return client, nil
	}}
	before := &[4]byte{127, 0, 0, 1}
	for name, after := range map[string]*[4]byte{"stays": before, "moves": {127, 0, 0, 2}, "vanishes": nil} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			current.Store(before)
			l := listenFull(t)
			port := l.Addr().(*net.TCPAddr).Port
			dialed := make(chan error, 1)
			go func() {
				conn, err := Dial(ctx, fmt.Sprint("daemon.example.:", port), 0)
				if err == nil {
					conn.Close()
				}
				dialed <- err
			}()
			awaitRetransmission(ctx, t, port)
			current.Store(after)
			first, err := l.Accept()
			must(t, err)
			defer first.Close()
			err = <-dialed
			must(t, ctx.Err())
			if (err == nil) != (after == before) {
				t.Errorf("Dial returned %v", err)
			}
		})
	}
}
