package gatewayd

import (
	"math"
	"net/http"
)

// relayGRPC lets the HTTP servers accept gRPC calls where a TLS listener serves both protocols.
// A gRPC client that offers HTTP/1.1 in its handshake is connected to the HTTP server.
func (f *face) relayGRPC(c Config) {
	for _, front := range f.fronts {
		if !front.secure || !front.grpc || front.web == nil {
			continue
		}
		front.web.HTTP2 = &http.HTTP2Config{
			MaxConcurrentStreams:          int(min(c.ConcurrentStreamsMax, math.MaxInt32)),
			MaxReceiveBufferPerStream:     streamWindowBytes,
			MaxReceiveBufferPerConnection: connectionWindowBytes,
			SendPingTimeout:               c.KeepaliveInterval,
			PingTimeout:                   c.KeepaliveTimeout,
		}
		front.port.Relay(front.web)
	}
}
