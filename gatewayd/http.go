package gatewayd

import (
	"log"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/console"
	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// Timeouts of the HTTP servers.
const (
	// headerMax is how long a client may take to send a request's header.
	headerMax = 30 * time.Second
	// bodyMax is how long a client may take to send a request's body, unless the request is a stream.
	bodyMax = 30 * time.Second
	// idleMax is how long a connection may stay open between requests.
	idleMax = 5 * time.Minute
)

// httpHandlers holds the handler for each kind of HTTP listener.
type httpHandlers struct {
	api, metrics http.Handler
	console      *console.Console // nil without --console-listen
}

// attach gives an HTTP server to each listener that serves HTTP.
func (h httpHandlers) attach(fronts []*front, c Config) {
	for _, f := range fronts {
		switch {
		case !f.http:
			continue
		case f.metrics:
			f.web = newHTTPServer(h.metrics)
		case f.console:
			f.web = newHTTPServer(h.console)
		default:
			f.web = newHTTPServer(h.api)
		}
		if f.secure && f.grpc {
			f.relayGRPC(c)
		}
	}
}

// relayGRPC lets the HTTP server of a TLS listener accept gRPC calls. A gRPC client that offers HTTP/1.1 in its
// handshake is connected to the HTTP server.
func (f *front) relayGRPC(c Config) {
	f.web.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams:          int(min(c.ConcurrentStreamsMax, math.MaxInt32)),
		MaxReceiveBufferPerStream:     streamWindowBytes,
		MaxReceiveBufferPerConnection: connectionWindowBytes,
		SendPingTimeout:               c.KeepaliveInterval,
		PingTimeout:                   c.KeepaliveTimeout,
	}
	f.port.Relay(f.web)
}

func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: withBodyDeadline(h), ReadHeaderTimeout: headerMax, IdleTimeout: idleMax, ConnContext: listener.WithClientAddress,
		ErrorLog: log.New(discard{}, "", 0), // clients' errors
	}
}

// withBodyDeadline limits the time to read a request's body. net/http lifts the deadline at the end of the
// body, so a response may take any time, as a lock requires.
func withBodyDeadline(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		streams := strings.HasSuffix(r.URL.Path, "/watch") || strings.HasSuffix(r.URL.Path, "/lease/keepalive")
		if r.ContentLength != 0 && !streams {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyMax)) // a broken connection fails to read
		}
		h.ServeHTTP(w, r)
	})
}

type discard struct{}

func (discard) Write(b []byte) (int, error) { return len(b), nil }
