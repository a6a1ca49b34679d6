package gatewayd

import (
	"log"
	"math"
	"net/http"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/console"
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
			f.web = newAPIServer(h.api, c)
		}
		if f.sharesTLS() {
			f.port.Relay(f.web) // a gRPC client that offers HTTP/1.1 in its handshake is connected to the HTTP server
		}
	}
}

// newAPIServer returns the HTTP server of a client listener. It has the limits of etcd's.
func newAPIServer(h http.Handler, c Config) *http.Server {
	return &http.Server{
		Handler: h, ReadHeaderTimeout: apiHeaderMax, ConnContext: listener.WithClientAddress, ErrorLog: log.New(discard{}, "", 0),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          int(min(c.ConcurrentStreamsMax, math.MaxInt32)),
			MaxReceiveBufferPerStream:     streamWindowBytes,
			MaxReceiveBufferPerConnection: connectionWindowBytes,
		},
	}
}

func newHTTPServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: withBodyDeadline(h), ReadHeaderTimeout: headerMax, IdleTimeout: idleMax, ConnContext: listener.WithClientAddress,
		ErrorLog: log.New(discard{}, "", 0), // clients' errors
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

type discard struct{}

func (discard) Write(b []byte) (int, error) { return len(b), nil }
