package listener

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/metadata"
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
	if c := ConnOf(ctx); c != nil {
		return c.address
	}
	forwarded := metadata.ValueFromIncomingContext(ctx, forwardedKey)
	if infoOf(ctx).client == nil || len(forwarded) == 0 {
		return ""
	}
	return forwarded[0]
}

// Forward returns the metadata for a call of the gateway to itself. It replaces any address that the client has sent.
func Forward(ctx context.Context) metadata.MD {
	md, ok := metadata.FromOutgoingContext(ctx)
	if !ok {
		md = metadata.MD{}
	}
	md.Set(forwardedKey, ClientAddress(ctx))
	return md
}

// Proxied reports whether the call ctx has passed an HTTP proxy. Go's reverse proxy fails the requests that meet a GOAWAY,
// and hides the end of a stream until the client sends again.
func Proxied(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, "x-forwarded-for")) > 0
}
