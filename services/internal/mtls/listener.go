package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// HandshakeTimeout closes silent connections, which count against the connection limit.
const HandshakeTimeout = 10 * time.Second

// tlsListener accepts TLS connections from other daemons. It checks the caller's certificate and address
// during the handshake, so that a refused caller receives a TLS alert that it can log. etcd's listener
// checks revocation and the address afterwards, and closes the connection silently.
type tlsListener struct {
	net.Listener
	port       *trust.Port
	verifySAN  bool
	allowedCNs []string
	log        *slog.Logger
	// warnings reports failed handshakes, and delays reports slow ones.
	warnings, delays dial.HandshakeWarnings
	// ctx ends when the listener is closed, which aborts pending handshakes.
	ctx    context.Context
	cancel context.CancelFunc
}

// NewListener wraps lis with TLS. A gRPC server must serve it with Credentials.
func NewListener(lis net.Listener, info *transport.TLSInfo, log *slog.Logger) (net.Listener, error) {
	port, err := trust.OpenPort(socket.Peer, *info, log)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &tlsListener{
		Listener: lis, port: port, allowedCNs: info.AllowedCNs,
		verifySAN: !info.SkipClientSANVerify, log: log, ctx: ctx, cancel: cancel,
	}, nil
}

// Accept returns a *pendingTLS. Credentials completes its handshake.
func (l *tlsListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &pendingTLS{Conn: conn, listener: l}, nil
}

func (l *tlsListener) Close() error {
	l.cancel()
	l.port.Close()
	return l.Listener.Close()
}

// pendingTLS is an accepted connection before its TLS handshake.
type pendingTLS struct {
	net.Conn
	listener *tlsListener
}

// handshake completes the TLS handshake. gRPC has set the connection's deadline to HandshakeTimeout.
func (c *pendingTLS) handshake() (*tls.Conn, error) {
	l := c.listener
	config := l.port.CAs.Apply(l.port.Config)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if verify := l.port.Config.VerifyConnection; verify != nil {
			if err := verify(state); err != nil {
				return err
			}
		}
		if err := refuseUser(state.PeerCertificates, l.allowedCNs); err != nil {
			return err
		}
		if !l.verifySAN {
			return nil
		}
		return c.verifyAddress(state.PeerCertificates)
	}
	secure := tls.Server(c.Conn, config)
	err := secure.HandshakeContext(l.ctx)
	l.port.Record(secure, err)
	if _, plaintext := errors.AsType[tls.RecordHeaderError](err); plaintext {
		err = fmt.Errorf("%w; a daemon that calls this port needs --tls-cert, --tls-key and --tls-ca, and a member needs an https peer URL", err)
	}
	if err != nil {
		l.warnings.Log(l.log, "rejected a peer connection: the TLS handshake failed", c.RemoteAddr().String(), err)
		return nil, err
	}
	return secure, nil
}

// verifyAddress checks that the caller's certificate covers the caller's address. The time for DNS lookups does
// not count against HandshakeTimeout.
func (c *pendingTLS) verifyAddress(certs []*x509.Certificate) error {
	l, start := c.listener, time.Now()
	err := verifySAN(l.ctx, net.DefaultResolver, certs, c.RemoteAddr())
	took := time.Since(start)
	if err == nil && took >= slowLookups {
		l.delays.Log(l.log, "slow DNS delays the connections of a peer; add the peer's IP address to its certificate",
			c.RemoteAddr().String(), fmt.Errorf("the lookups for the names in the certificate took %v", took.Round(time.Millisecond)))
	}
	_ = c.SetDeadline(time.Now().Add(HandshakeTimeout)) // a closed connection fails the handshake
	return err
}
