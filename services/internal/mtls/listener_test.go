package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
	"google.golang.org/grpc/test/bufconn"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/certs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// authority is a CA in a temporary directory.
type authority struct {
	*certs.Authority
	dir string
}

func newAuthority(t *testing.T) authority {
	dir := t.TempDir()
	ca, err := certs.Open(dir)
	must(t, err)
	return authority{ca, dir}
}

func (a authority) file(name string) string { return filepath.Join(a.dir, name) }

func (a authority) keyPair(t *testing.T, name, host string) tls.Certificate {
	_, err := a.Issue(certs.Request{File: name, CommonName: name, Hosts: []string{host}})
	must(t, err)
	pair, err := tls.LoadX509KeyPair(a.file(name+".crt"), a.file(name+".key"))
	must(t, err)
	return pair
}

// remotePeer is a connection in memory that has the local address 127.0.0.1 and the remote address 127.0.0.2.
type remotePeer struct{ net.Conn }

func (remotePeer) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
func (remotePeer) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)} }

// memoryListener accepts connections of a remotePeer.
type memoryListener struct{ *bufconn.Listener }

func (l memoryListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return remotePeer{conn}, err
}

// handshake presents a certificate to secure, which wraps l. It returns the server's error.
func (l memoryListener) handshake(t *testing.T, secure net.Listener, pair tls.Certificate) error {
	var client sync.WaitGroup
	defer client.Wait()
	client.Go(func() {
		conn, err := l.Dial()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		present := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
		_, _ = io.Copy(io.Discard, tls.Client(conn, &tls.Config{InsecureSkipVerify: true, GetClientCertificate: present}))
	})
	conn, err := secure.Accept()
	must(t, err)
	defer conn.Close()
	_, _, err = Credentials().ServerHandshake(conn)
	return err
}

func TestListenerChecksTheCARevocationAndAddress(t *testing.T) {
	for _, skipSAN := range []bool{false, true} {
		ca := newAuthority(t)
		other := newAuthority(t)
		server := ca.keyPair(t, "server", "127.0.0.1")
		member := ca.keyPair(t, "member", "127.0.0.2")
		revoked := ca.keyPair(t, "revoked", "127.0.0.2")
		stranger := other.keyPair(t, "stranger", "127.0.0.2")
		must(t, ca.Revoke(ca.file("crl"), revoked.Leaf))
		lis := memoryListener{bufconn.Listen(1 << 16)}
		secure, err := NewListener(lis, &transport.TLSInfo{
			CertFile: ca.file("server.crt"), KeyFile: ca.file("server.key"), TrustedCAFile: ca.file("ca.crt"), CRLFile: ca.file("crl"),
			ClientCertAuth: true, SkipClientSANVerify: skipSAN,
		}, slog.New(slog.DiscardHandler))
		must(t, err)
		check := func(name string, pair tls.Certificate, admitted bool) {
			err := lis.handshake(t, secure, pair)
			if (err == nil) != admitted {
				t.Errorf("%s with skipSAN=%t: got %v", name, skipSAN, err)
			}
		}
		check("a member", member, true)
		check("no certificate", tls.Certificate{}, false)
		check("a revoked certificate", revoked, false)
		check("another CA", stranger, false)
		check("a certificate for the server's address", server, skipSAN)
		must(t, os.Rename(other.file("ca.crt"), ca.file("ca.crt")))
		check("the replaced CA", member, false)
		check("the new CA", stranger, true)
		must(t, secure.Close())
	}
}

// zone is a name server in memory. It has one record for each name.
type zone map[string]dnsmessage.ResourceBody

func (z zone) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go z.respond(server)
	return client, nil
}

// respond serves one query. As over TCP, two bytes of length precede each message.
func (z zone) respond(conn net.Conn) {
	defer conn.Close()
	query := make([]byte, 1024)
	n, err := conn.Read(query)
	var m dnsmessage.Message
	if err != nil || m.Unpack(query[2:n]) != nil {
		return
	}
	m.Response = true
	m.Authoritative = true
	q := m.Questions[0]
	record := z[q.Name.String()]
	if record != nil && q.Type != dnsmessage.TypeAAAA {
		m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: record}}
	}
	response, err := m.Pack()
	if err == nil {
		_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
	}
}

func TestWhichNamesCoverAnAddress(t *testing.T) {
	resolver := &net.Resolver{PreferGo: true, Dial: zone{
		"1.2.0.192.in-addr.arpa.": &dnsmessage.PTRResource{PTR: dnsmessage.MustNewName("m0.peers.test.")},
		"alias.test.":             &dnsmessage.AResource{A: [4]byte{192, 0, 2, 1}},
		"other.test.":             &dnsmessage.AResource{A: [4]byte{192, 0, 2, 2}},
	}.dial}
	for names, covered := range map[string]bool{
		"m0.peers.test":                      true,
		"other.test *.peers.test":            true,
		"*.other.test other.test alias.test": true,
		"other.test":                         false,
		"peers.test":                         false,
		"n0.peers.test":                      false,
		"*.eers.test":                        false,
		"*.peers":                            false,
	} {
		chain := []*x509.Certificate{{DNSNames: strings.Fields(names)}, {IsCA: true}}
		err := verifySAN(t.Context(), resolver, chain, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)})
		if (err == nil) != covered {
			t.Errorf("%s: got %v", names, err)
		}
	}
}
