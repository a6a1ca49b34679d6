// Package health determines what a gateway can serve.
//
// The Monitor is the only loop that polls the read index. It publishes each confirmation, and keeps the status of the gRPC
// health service. The limit on staleness (staleness.go) and the rollback check (rollback.go) follow the confirmations in
// their own goroutines, so a slow cache or store does not delay that status. The HTTP probes (checks.go) make their own reads.
package health

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	grpchealth "google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// confirmation is a read index. It is immutable.
type confirmation struct {
	// at covers all writes that were acknowledged before asked.
	at    logid.ID
	asked time.Time
	// served is the highest revision that the gateway had returned before the request.
	served int64
	// replaced closes when a later confirmation is published.
	replaced chan struct{}
}

// Config holds the settings and dependencies of a Monitor.
type Config struct {
	Edge  *rpc.Edge
	Index rpc.ReadIndexer
	// Election is the time within which a healthy gateway obtains a read index. Period is the time between two requests.
	Election, Period time.Duration
	// InMember keeps the status SERVING when the quorum is lost, as in etcd. A liveness probe would otherwise
	// restart the surviving members.
	InMember bool
	// AfterFailure is called after each failed check, with the time since the first of these failures.
	AfterFailure func(context.Context, time.Duration)
	Log          *slog.Logger
}

// Monitor polls the read index.
type Monitor struct {
	// Server is the gRPC health service.
	Server *grpchealth.Server

	config Config
	latest atomic.Pointer[confirmation] // has no time before the first read index
	quorum atomic.Bool
	// accepting is set by Accept, which also wakes Run.
	accepting atomic.Bool
	wake      chan struct{}

	// Only Run uses these fields.
	serving      bool
	failingSince time.Time
}

// NewMonitor returns a Monitor whose status is NOT_SERVING.
func NewMonitor(c Config) *Monitor {
	m := &Monitor{Server: grpchealth.NewServer(), config: c, wake: make(chan struct{}, 1)}
	m.Server.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	m.latest.Store(&confirmation{replaced: make(chan struct{})})
	return m
}

// ReachesQuorum returns the result of the latest check.
func (m *Monitor) ReachesQuorum() bool { return m.quorum.Load() }

// Accept records that the gateway accepts clients. The status stays NOT_SERVING before this call.
func (m *Monitor) Accept() {
	m.accepting.Store(true)
	clock.Wake(m.wake)
}

// Serves reports whether the gateway accepts clients and reaches a quorum.
func (m *Monitor) Serves() bool { return m.accepting.Load() && m.ReachesQuorum() }

// Run checks the quorum once per period, and after Accept, until ctx ends, and returns its error.
func (m *Monitor) Run(ctx context.Context) error {
	for {
		next := clock.Next(m.config.Period) // aligned, so that one heartbeat round of the leader serves many gateways
		m.check(ctx)
		select {
		case <-next:
		case <-m.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// check waits for one confirmation, and records a failure after each election timeout. A late confirmation is still
// published, because a distant gateway may receive no other.
func (m *Monitor) check(ctx context.Context) {
	confirmed := make(chan bool, 1)
	go func() { confirmed <- m.confirm(ctx) }()
	for late := false; ; late = true {
		select {
		case ok := <-confirmed:
			if !late {
				m.record(ctx, ok)
			}
			return
		case <-time.After(m.config.Election):
			m.record(ctx, false)
		}
	}
}

// confirm publishes a read index. It returns false if none arrives within the request timeout.
func (m *Monitor) confirm(ctx context.Context) bool {
	ctx, cancel := m.config.Edge.Limit(ctx)
	defer cancel()
	c := &confirmation{asked: time.Now(), served: m.config.Edge.Floor.Revision(), replaced: make(chan struct{})}
	at, _, err := m.config.Index.Wait(ctx)
	if err != nil {
		return false
	}
	c.at = at
	previous := m.latest.Swap(c)
	close(previous.replaced)
	return true
}

// record updates the status with the result of a check, unless the gateway is stopping.
func (m *Monitor) record(ctx context.Context, quorum bool) {
	if ctx.Err() != nil {
		return
	}
	serving := (quorum && m.accepting.Load()) || (m.serving && m.config.InMember)
	if serving != m.serving {
		m.serving = serving
		status := healthpb.HealthCheckResponse_NOT_SERVING
		if serving {
			status = healthpb.HealthCheckResponse_SERVING
		}
		m.Server.SetServingStatus("", status)
		m.config.Log.Info("grpc service status changed", "service", "", "status", status.String()) // scripts wait for this line of etcd
	}
	m.quorum.Store(quorum)
	if quorum {
		m.failingSince = time.Time{}
		return
	}
	m.failingSince = cmp.Or(m.failingSince, time.Now())
	m.config.AfterFailure(ctx, time.Since(m.failingSince))
}
