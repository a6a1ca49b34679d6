package trust_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/test/bufconn"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newServer returns a new CA, and a server with a certificate of that CA.
func newServer(t *testing.T) ([]byte, *tls.Config) {
	dir := t.TempDir()
	authority, err := certs.Open(dir)
	must(t, err)
	_, err = authority.Issue(certs.Request{File: "server", Hosts: []string{"127.0.0.1", "db.example"}})
	must(t, err)
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key"))
	must(t, err)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	must(t, err)
	return ca, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2"}}
}

// accepts reports whether a client accepts the server under a name. The connection is in memory.
func accepts(t *testing.T, cas *trust.CAs, server *tls.Config, name string) bool {
	l := bufconn.Listen(1 << 16)
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			_ = tls.Server(conn, server).Handshake() // the client reports a failure
		}
	}()
	conn, err := l.Dial()
	must(t, err)
	defer conn.Close()
	_, _, err = cas.ClientCredentials(&tls.Config{}).Clone().ClientHandshake(t.Context(), name+":2379", conn)
	if _, refused := errors.AsType[*tls.CertificateVerificationError](err); !refused {
		must(t, err)
	}
	return err == nil
}

func TestCAsFollowAnIntactFile(t *testing.T) {
	oldCA, oldServer := newServer(t)
	newCA, newServer := newServer(t)
	path := filepath.Join(t.TempDir(), "ca.crt")
	must(t, os.WriteFile(path, oldCA, 0o600))
	var log bytes.Buffer
	cas := trust.NewCAs(path, slog.New(slog.NewTextHandler(&log, nil)))
	for _, step := range []struct {
		name     string
		content  []byte // nil removes the file
		old, new bool
		warnings int
	}{
		{"missing", nil, true, false, 1},
		{"truncated", slices.Concat(newCA, oldCA[:100]), true, false, 1},
		{"large bundle", slices.Concat([]byte("# comment\n"), bytes.Repeat(oldCA, 500), newCA), true, true, 0},
		{"empty", []byte{}, true, true, 1},
		{"text", []byte("text"), true, true, 1},
		{"no certificate", []byte("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"), true, true, 1},
		{"new CA", newCA, false, true, 0},
	} {
		must(t, os.RemoveAll(path))
		if step.content != nil {
			must(t, os.WriteFile(path, step.content, 0o600))
		}
		log.Reset()
		if a, b := accepts(t, cas, oldServer, "127.0.0.1"), accepts(t, cas, newServer, "db.example"); a != step.old || b != step.new {
			t.Errorf("%s: trusts the old CA: %t, the new CA: %t", step.name, a, b)
		}
		if strings.Count(log.String(), "WARN") != step.warnings {
			t.Errorf("%s: want %d warnings in %q", step.name, step.warnings, &log)
		}
	}
	for _, name := range []string{"127.0.0.2", "other.example"} {
		if accepts(t, cas, newServer, name) {
			t.Errorf("the server is accepted as %s", name)
		}
	}
}
