package listener

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

const (
	// loopbackNetwork is the network of the gateway's in-memory connection to itself.
	loopbackNetwork = "bufconn"
	// forwardedKey carries the original client's address. It is trusted only on that connection.
	forwardedKey = "quartet-client-address"
)

// unixConns numbers the connections to Unix sockets, whose clients have no address.
var unixConns atomic.Int64

// addressOf names the client of a connection. It returns "" for the loopback connection.
func addressOf(conn net.Conn) string {
	switch addr := conn.RemoteAddr(); addr.Network() {
	case loopbackNetwork:
		return ""
	case "unix":
		return fmt.Sprint("unix:", unixConns.Add(1))
	default:
		return addr.String()
	}
}

type connKey struct{}

// WithClientAddress is the ConnContext function of an HTTP server whose handlers call ClientAddress, ConnOf or Forward.
func WithClientAddress(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, &Conn{conn: conn, address: addressOf(conn)})
}

// ClientAddress returns the address of the client of a gRPC call or an HTTP request. If the gateway has called itself,
// that is the client for which it has done so, or "".
func ClientAddress(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok {
		if c := ConnOf(ctx); c != nil {
			return c.address
		}
		return ""
	}
	known, ok := p.AuthInfo.(clientInfo)
	if !ok {
		return ""
	}
	if known.client.address == "" {
		if forwarded := metadata.ValueFromIncomingContext(ctx, forwardedKey); len(forwarded) > 0 {
			return forwarded[0]
		}
	}
	return known.client.address
}

// Forward returns the context for a call of the gateway to itself. It replaces any address that the client has sent.
func Forward(ctx context.Context) context.Context {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		md = metadata.MD{}
	}
	md.Set(forwardedKey, ClientAddress(ctx))
	return metadata.NewOutgoingContext(ctx, md)
}
