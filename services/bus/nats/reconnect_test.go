package nats_test

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

// acceptClient accepts the next connection and performs the server's side of the NATS handshake,
// with the given reply to the client's first PING.
func acceptClient(t *testing.T, l *net.TCPListener, reply string) (net.Conn, *bufio.Scanner) {
	t.Helper()
	deadline := time.Now().Add(10 * time.Second)
	if err := l.SetDeadline(deadline); err != nil {
		t.Fatal(err)
	}
	conn, err := l.Accept()
	if err != nil {
		t.Fatalf("the client did not connect: %v", err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(deadline); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(conn, "INFO {\"max_payload\":1048576}\r\n")
	lines := bufio.NewScanner(conn)
	readUntil(t, lines, "PING")
	fmt.Fprint(conn, reply+"\r\n")
	return conn, lines
}

func readUntil(t *testing.T, lines *bufio.Scanner, prefix string) {
	t.Helper()
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), prefix) {
			return
		}
	}
	t.Fatalf("the client did not send %s: %v", prefix, lines.Err())
}

func listenForSubscriber(t *testing.T) *net.TCPListener {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	// Connect waits for the result of its first attempt, so let that attempt fail.
	go func() {
		if conn, err := l.Accept(); err == nil {
			conn.Close()
		}
	}()
	if _, err := connect(t, "nats://"+l.Addr().String()).Subscribe(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func TestReconnectsAfterRepeatedAuthenticationErrors(t *testing.T) {
	l := listenForSubscriber(t)
	for range 4 {
		acceptClient(t, l, "-ERR 'Authorization Violation'")
	}
	_, lines := acceptClient(t, l, "PONG")
	readUntil(t, lines, "SUB quartet.bus")
}

func TestReconnectsAfterAnErrorThatClosesTheClient(t *testing.T) {
	l := listenForSubscriber(t)
	for range 3 {
		conn, lines := acceptClient(t, l, "PONG")
		readUntil(t, lines, "SUB quartet.bus")
		fmt.Fprint(conn, "-ERR 'Maximum Payload Violation'\r\n")
	}
}
