package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/keytext"
)

const (
	// standbyDelay is longer than the wait of an ordinary first start, whose early requests are queued.
	standbyDelay = 3 * time.Second
	// inquireInterval is the pause between two inquiries at the seeds, and inquireMax limits one inquiry.
	inquireInterval = 500 * time.Millisecond
	inquireMax      = time.Second
)

// Standby serves probes and metrics while a gateway cannot serve clients. gRPC connections get no response during that
// time, so their clients use other endpoints.
type Standby struct {
	Listeners *Listeners
	// Access needs CORS, HostWhitelist, Hosts and Log.
	Access   httpapi.Config
	Gatherer prometheus.Gatherer
}

// Run serves from standbyDelay until ctx ends. Other requests than probes and scrapes fail with the reason.
func (s Standby) Run(ctx context.Context, reason string) {
	err := clock.Sleep(ctx, standbyDelay)
	if err == nil {
		s.serve(ctx, func() string { return reason })
	}
}

// RunUnbound serves from the moment when a seed waits for a Raft log until ctx ends. A gateway outside a member also
// serves while its seeds are silent, so that its liveness probe passes during their outage.
func (s Standby) RunUnbound(ctx context.Context, reach *cluster.Reach, seeds []string, inMember bool) {
	var serving sync.WaitGroup
	defer serving.Wait()
	var reason atomic.Pointer[string]
	for pause := standbyDelay; clock.Sleep(ctx, pause) == nil; pause = inquireInterval {
		waits := inquire(ctx, reach.Dialer, seeds)
		if inMember && waits == "" && reason.Load() == nil {
			continue
		}
		hint := cmp.Or(reach.Reasons(), "; check that a consensusd runs at "+keytext.HidePasswords(strings.Join(seeds, " or ")))
		previous := reason.Swap(new(cmp.Or(waits, "the gateway is not bound to a member yet"+hint)))
		if previous == nil {
			serving.Go(func() { s.serve(ctx, func() string { return *reason.Load() }) })
		}
	}
}

// inquire returns one line for each seed that waits for a Raft log.
func inquire(ctx context.Context, dialer dial.Dialer, seeds []string) string {
	ctx, cancel := context.WithTimeout(ctx, inquireMax)
	defer cancel()
	lines := make([]string, len(seeds))
	var asking sync.WaitGroup
	for i, seed := range seeds {
		asking.Go(func() {
			conn, err := dialer.Dial(seed, dial.Control)
			if err != nil {
				return
			}
			r, err := consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{})
			if err == nil && r.Waits != "" {
				lines[i] = seed + " waits: " + r.Waits
			}
		})
	}
	asking.Wait()
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
}

// serve responds to the HTTP requests of all endpoints until ctx ends. The ports stay open.
func (s Standby) serve(ctx context.Context, reason func() string) {
	var servers sync.WaitGroup
	for _, e := range s.Listeners.all {
		server, line := newHTTPServer(s.handler(e.routes, reason)), e.port.Standby()
		server.SetKeepAlivesEnabled(false) // a client's next request may be for the Server
		server.WriteTimeout = bodyMax
		context.AfterFunc(ctx, func() { _ = line.Close() })
		e.accept()
		servers.Go(func() { _ = flow.ServeHTTP(server, line) }) // requests in flight finish after the line has closed
	}
	servers.Wait()
}

// handler returns the routes of one endpoint. As at the Server, only the API and metrics ports have metrics, and the host
// whitelist does not apply to a metrics port.
func (s Standby) handler(r routes, reason func() string) http.Handler {
	access := s.Access
	if r == metricsRoutes {
		access.HostWhitelist = nil
	}
	var metrics http.Handler
	if r == apiRoutes || r == metricsRoutes {
		metrics = promhttp.HandlerFor(daemon.WithEtcdNames(s.Gatherer), promhttp.HandlerOpts{})
	}
	return httpapi.NewStandby(access, metrics, reason)
}
