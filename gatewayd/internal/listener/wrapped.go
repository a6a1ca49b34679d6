package listener

import (
	"crypto/tls"
	"net"
	"net/http"
)

// Find returns the outermost layer of type T of a client's connection. A layer exposes the next one with the method
// NetConn, as tls.Conn does.
func Find[T any](conn net.Conn) (layer T, ok bool) {
	for {
		layer, ok = conn.(T)
		wrapper, wraps := conn.(interface{ NetConn() net.Conn })
		if ok || !wraps {
			return layer, ok
		}
		conn = wrapper.NetConn()
	}
}

func (a *accepted) NetConn() net.Conn { return a.Conn }
func (a *arrival) NetConn() net.Conn  { return a.Conn }
func (c *client) NetConn() net.Conn   { return c.Conn }
func (r relayed) NetConn() net.Conn   { return r.client }

// tlsConn returns the client's TLS connection behind a connection of a Line, or nil without TLS.
func tlsConn(conn net.Conn) *tls.Conn {
	secure, _ := Find[*tls.Conn](conn)
	return secure
}

// Relayed reports whether the gRPC calls of conn pass through the HTTP server; see Port.Relay.
func Relayed(conn net.Conn) bool {
	_, ok := Find[relayed](conn)
	return ok
}

// AcceptWrapped lets an HTTP server serve HTTP/2 on a TLS connection that is wrapped in another layer. net/http takes
// such a connection for an unencrypted one, so AcceptWrapped restores the TLS state of each request. The server's
// ConnContext must call WithClientAddress.
func AcceptWrapped(s *http.Server) {
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	next := s.Handler
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		secure := tlsConn(ConnOf(req.Context()).conn)
		if secure != nil && req.TLS == nil {
			req = req.WithContext(req.Context())
			req.TLS = new(secure.ConnectionState())
		}
		next.ServeHTTP(w, req)
	})
}
