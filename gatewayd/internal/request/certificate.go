package request

import (
	"cmp"
	"context"
	"crypto/tls"

	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// CertificateKey carries the result of Certificate in a call of the gateway to itself. Only the last value counts, so
// the gateway must append its value, even if empty, to any metadata that comes from the client.
const CertificateKey = "quartet-client-certificate-bin"

// Certificate names the client's verified certificate. It locks the TLS connection, so only the audit log calls it.
func (r *Record) Certificate() string { return Certificate(cmp.Or(r.call, context.Background())) }

// Certificate names the verified client certificate of a gRPC call or an HTTP request, or returns "" without one.
func Certificate(ctx context.Context) string {
	conn := listener.ConnOf(ctx).NetConn()
	if conn == nil {
		forwarded := append([]string{""}, metadata.ValueFromIncomingContext(ctx, CertificateKey)...)
		return forwarded[len(forwarded)-1]
	}
	secure, ok := listener.Find[*tls.Conn](conn)
	if !ok {
		return ""
	}
	chains := secure.ConnectionState().VerifiedChains
	if len(chains) == 0 {
		return ""
	}
	cert := chains[0][0]
	switch {
	case cert.Subject.CommonName != "":
		return cert.Subject.CommonName
	case len(cert.URIs) > 0:
		return cert.URIs[0].Redacted()
	case len(cert.DNSNames) > 0:
		return cert.DNSNames[0]
	}
	return "serial " + cert.SerialNumber.Text(16)
}
