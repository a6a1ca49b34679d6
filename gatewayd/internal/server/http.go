package server

import (
	"io"
	"log"
	"math"
	"net/http"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// apiHeaderMax is how long a client of the etcd API may take to send a request's header. As in etcd, that is the only timeout.
const apiHeaderMax = 5 * time.Minute

// Timeouts of the HTTP servers for metrics, the console and a gateway that is not ready.
const (
	// headerMax is how long a client may take to send a request's header.
	headerMax = 30 * time.Second
	// bodyMax is how long a client may take to send a request's body.
	bodyMax = 30 * time.Second
	// idleMax is how long a connection may stay open between requests.
	idleMax = 5 * time.Minute
)

// Route gives an HTTP server to each endpoint that serves HTTP. console is unused without an address for it.
func (s *Server) Route(api, metrics, console http.Handler) {
	for _, e := range s.endpoints {
		switch e.routes {
		case noRoutes:
		case metricsRoutes:
			s.http[e] = newHTTPServer(metrics)
		case consoleRoutes:
			s.http[e] = newHTTPServer(console)
		case apiRoutes:
			s.http[e] = newAPIServer(api, s.config)
		}
		if e.sharesTLS() {
			e.port.Relay(s.http[e]) // a gRPC client that offers HTTP/1.1 in its handshake is connected to the HTTP server
		}
	}
}

// newAPIServer returns the HTTP server of a client listener. It has etcd's timeouts.
//
// With a budget, the window of an HTTP/2 connection covers all requests that the budget admits. net/http reopens that window
// only when a handler reads, so the requests that wait for a turn would otherwise stop those that have one. The window stays
// far below the maximum, because net/http can credit the bytes of a refused stream twice, and panics beyond that maximum.
func newAPIServer(h http.Handler, c Config) *http.Server {
	window := int(min(max(c.budget.ProcessBytes(), connectionWindowBytes), math.MaxInt32/2))
	return &http.Server{
		Handler: h, ReadHeaderTimeout: apiHeaderMax, ConnContext: listener.WithClientAddress, ErrorLog: log.New(io.Discard, "", 0),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          int(min(c.ConcurrentStreamsMax, math.MaxInt32)),
			MaxReceiveBufferPerStream:     int(c.budget.WindowBytes()),
			MaxReceiveBufferPerConnection: window,
		},
	}
}

func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: withBodyDeadline(h), ReadHeaderTimeout: headerMax, IdleTimeout: idleMax, ConnContext: listener.WithClientAddress,
		ErrorLog: log.New(io.Discard, "", 0), // clients' errors
	}
}

// withBodyDeadline limits the time to read a request's body. net/http lifts the deadline at the end of the
// body, so a response may take any time.
func withBodyDeadline(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyMax)) // a broken connection fails to read
		}
		h.ServeHTTP(w, r)
	})
}
