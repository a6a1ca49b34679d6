package gatewayd

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/gatewayd/internal/httpapi"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/daemon"
	"github.com/quartet-kv/quartet/services/dial"
)

// WaitingHeader marks an HTTP response whose body says why the gateway's members wait for a Raft log.
const WaitingHeader = httpapi.WaitingHeader

const (
	// standbyDelay is longer than the wait of an ordinary first start, whose early requests are queued.
	standbyDelay = 3 * time.Second
	// inquireInterval is the pause between two inquiries at the seeds, and inquireMax limits one inquiry.
	inquireInterval = 500 * time.Millisecond
	inquireMax      = time.Second
)

// standBy serves probes and metrics from the moment when a seed waits for a Raft log until ctx ends. It runs
// while the gateway is not bound to a member. gRPC connections get no response during that time, so their
// clients use other endpoints.
func (g *Gatewayd) standBy(ctx context.Context) {
	var servers sync.WaitGroup
	defer servers.Wait()
	var reason atomic.Pointer[string]
	for pause := standbyDelay; clock.Sleep(ctx, pause) == nil; pause = inquireInterval {
		waits := g.inquire(ctx)
		if waits == "" && reason.Load() == nil {
			continue
		}
		if reason.Swap(new(cmp.Or(waits, "the gateway is not bound to a member yet"))) != nil {
			continue
		}
		for _, f := range g.fronts {
			servers.Go(func() {
				f.serveStandby(ctx, standbyHandler(g.config, g.deps, f, func() string { return *reason.Load() }))
			})
		}
	}
}

// inquire returns one line for each seed that waits for a Raft log.
func (g *Gatewayd) inquire(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, inquireMax)
	defer cancel()
	lines := make([]string, len(g.seeds))
	var asking sync.WaitGroup
	for i, seed := range g.seeds {
		asking.Go(func() {
			conn, err := g.deps.Dialer.Dial(seed, dial.Control)
			if err != nil {
				return
			}
			if r, err := consensuspb.NewRecoveryClient(conn).Inquire(ctx, &consensuspb.InquireRequest{}); err == nil && r.Waits != "" {
				lines[i] = seed + " waits: " + r.Waits
			}
		})
	}
	asking.Wait()
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
}

// standbyHandler exposes the metrics on the same listeners, and to the same hosts, as a bound gateway does.
func standbyHandler(c Config, d Deps, f *front, reason func() string) http.Handler {
	access := httpapi.Config{CORS: c.CORS}
	if !f.metrics {
		access.HostWhitelist = c.HostWhitelist
	}
	var metrics http.Handler
	if f.http && !f.console {
		metrics = promhttp.HandlerFor(daemon.WithEtcdNames(d.Gatherer), promhttp.HandlerOpts{})
	}
	return httpapi.NewStandby(access, metrics, reason)
}

// serveStandby serves the listener's HTTP requests with h until ctx ends. The port stays open.
func (f *front) serveStandby(ctx context.Context, h http.Handler) {
	server, line := newHTTPServer(h), f.port.Standby()
	server.SetKeepAlivesEnabled(false) // a client's next request may be for the bound gateway
	server.WriteTimeout = bodyMax
	context.AfterFunc(ctx, func() { _ = line.Close() })
	f.accept()
	_ = flow.ServeHTTP(server, line) // requests in flight finish after the line has closed
}
