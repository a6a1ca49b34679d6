package mtls

import (
	"context"
	"crypto/tls"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Credentials returns gRPC server credentials for three kinds of connections: those of NewListener, whose
// handshake it completes, those with a completed TLS handshake, and plaintext connections.
func Credentials() credentials.TransportCredentials { return handshaken{insecure.NewCredentials()} }

type handshaken struct {
	credentials.TransportCredentials
}

func (h handshaken) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if pending, ok := conn.(*pendingTLS); ok {
		secure, err := pending.handshake()
		if err != nil {
			return nil, nil, err
		}
		conn = secure
	}
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return h.TransportCredentials.ServerHandshake(conn)
	}
	if err := secure.HandshakeContext(context.Background()); err != nil { // done already
		return nil, nil, err
	}
	return conn, credentials.TLSInfo{
		State:          secure.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}, nil
}

func (h handshaken) Clone() credentials.TransportCredentials { return h }
