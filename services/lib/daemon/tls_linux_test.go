package daemon

import (
	"crypto/tls"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/certs"
)

// TestPortWithTLSOutlivesALackOfDescriptors, which any crowd at the client port can cause.
func TestPortWithTLSOutlivesALackOfDescriptors(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	authority, err := certs.Open(dir)
	must(err)
	_, err = authority.Issue(certs.Request{File: "a", CommonName: "a", Hosts: []string{"127.0.0.1"}})
	must(err)
	info := transport.TLSInfo{CertFile: filepath.Join(dir, "a.crt"), KeyFile: filepath.Join(dir, "a.key"), TrustedCAFile: filepath.Join(dir, "ca.crt")}
	client, err := info.ClientConfig()
	must(err)
	lis, err := Front{Addr: "127.0.0.1:0", TLS: &info}.listen(slog.New(slog.DiscardHandler))
	must(err)
	defer lis.Close()
	addr := lis.Addr().(*net.TCPAddr)
	accepted := make(chan error, 2)
	go func() {
		for {
			conn, err := lis.Accept()
			if err != nil {
				accepted <- err
				return
			}
			defer conn.Close()
			go func() { // the first connection stays silent
				if _, _, err := Handshaken().ServerHandshake(conn); err == nil {
					accepted <- nil
				}
			}()
		}
	}()

	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK, 0)
	must(err)
	first := os.NewFile(uintptr(fd), "first")
	defer first.Close()
	var limit syscall.Rlimit
	must(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
	_ = syscall.Connect(fd, &syscall.SockaddrInet4{Port: addr.Port, Addr: [4]byte{127, 0, 0, 1}}) // in progress
	// No event shows that accept has failed. If it has not run by the end of the pause, the test only proves less.
	time.Sleep(200 * time.Millisecond)
	must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))

	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: 10 * time.Second}, "tcp", addr.String(), client)
	must(err)
	defer conn.Close()
	must(<-accepted)
}
