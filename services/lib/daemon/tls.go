package daemon

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/internal/mtls"
	"github.com/quartet-kv/quartet/services/lib/socket"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

// Front is where and how daemons are served to others.
type Front struct {
	// Addr is host:port or unix:path.
	Addr string
	// TLS is the certificate to present and the authority that callers'
	// certificates are from; nil is plaintext.
	TLS *transport.TLSInfo
	// Roles holds callers to the roles in their certificates.
	Roles bool
	// PlaintextExpected suppresses the warning about a plaintext listener that other machines can reach.
	// Peer URLs with http are a normal configuration of etcd.
	PlaintextExpected bool
	// Interceptors are chained interceptors, which run after the checks of the version and the role.
	Interceptors []grpc.ServerOption
}

func (f Front) listen(log *slog.Logger) (net.Listener, error) {
	lis, err := ListenFor(socket.Peer, f.Addr, log)
	if err != nil || f.TLS == nil {
		return lis, err
	}
	secure, err := mtls.NewListener(lis, f.TLS, log)
	if err != nil {
		return nil, fmt.Errorf("listen on %s with TLS: %w", f.Addr, errors.Join(err, lis.Close()))
	}
	return secure, nil
}

// serverOptions make a gRPC server check its callers as f requires.
func (f Front) serverOptions() []grpc.ServerOption {
	return append(mtls.Interceptors(f.TLS != nil && f.Roles), f.Interceptors...)
}

// CheckRevocations returns an error if a flag names a file that is not a revocation list. With such a file, every
// handshake that presents a certificate fails.
func CheckRevocations(flag, path string) error {
	if path == "" {
		return nil
	}
	_, err := trust.ReadRevocations(path)
	if err != nil {
		return fmt.Errorf("--%s=%s: %w", flag, path, err)
	}
	return nil
}

// Handshaken are server credentials for connections that come with their TLS
// handshake done, and for those without TLS. They also complete the handshake of a Front's listener.
func Handshaken() credentials.TransportCredentials { return mtls.Credentials() }

// TLSFlags are a process' own certificate and the authority that it trusts.
type TLSFlags struct{ cert, key, ca string }

// AddFlags adds them.
func (t *TLSFlags) AddFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.cert, "tls-cert", "", "certificate file for connections between daemons, with this daemon's role as its organizational unit; empty disables TLS")
	fs.StringVar(&t.key, "tls-key", "", "private key file for --tls-cert")
	fs.StringVar(&t.ca, "tls-ca", "", "certificate file of the CA that signed the certificates of all daemons")
}

// Validate wants all or none.
func (t *TLSFlags) Validate() error {
	if given := t.cert != "" || t.key != "" || t.ca != ""; given && (t.cert == "" || t.key == "" || t.ca == "") {
		return fmt.Errorf("--tls-cert=%s --tls-key=%s --tls-ca=%s: set all three flags or none", t.cert, t.key, t.ca)
	}
	return nil
}

// Client returns the configuration of outgoing connections, or nil for plaintext.
func (t *TLSFlags) Client() (*tls.Config, error) {
	if t.cert == "" {
		return nil, nil
	}
	config, _, err := trust.ClientConfig(*t.info(), slog.Default())
	return config, err
}

// Server returns the configuration of a listener, or nil for plaintext. It reads the files for each connection.
func (t *TLSFlags) Server() (*tls.Config, error) {
	if t.cert == "" {
		return nil, nil
	}
	config, cas, err := trust.ServerConfig(*t.info(), slog.Default())
	if err != nil {
		return nil, err
	}
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return cas.Apply(config), nil }
	return config, nil
}

// info is nil for plaintext.
func (t *TLSFlags) info() *transport.TLSInfo {
	if t.cert == "" {
		return nil
	}
	// The role counts, not where a daemon calls from.
	return &transport.TLSInfo{CertFile: t.cert, KeyFile: t.key, TrustedCAFile: t.ca, ClientCertAuth: true, SkipClientSANVerify: true}
}
