package gatewayd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/gatewayd/internal/members"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/clock"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/logid"
)

// readProbe tests whether the gateway can serve reads. It needs no permission.
type readProbe struct {
	edge   *rpc.Edge
	index  rpc.ReadIndexer
	reader rpc.Reader
}

// read reads one key from a store.
func (p readProbe) read(ctx context.Context, serializable bool) error {
	var at logid.ID
	if !serializable {
		var err error
		if at, _, err = p.index.Wait(ctx); err != nil {
			return err
		}
	}
	return p.edge.Reach(ctx, p.reader, at)
}

// readiness decides when a gateway has finished starting.
type readiness struct {
	probe      readProbe
	authLoaded <-chan struct{}
	retry      time.Duration
}

// wait returns when users and roles are loaded and a linearizable read succeeds.
func (r readiness) wait(ctx context.Context) error {
	select {
	case <-r.authLoaded:
	case <-ctx.Done():
		return fmt.Errorf("users and roles have not been loaded from a store yet: %w", ctx.Err())
	}
	for {
		err := r.probe.read(ctx, false)
		if err == nil {
			return nil
		}
		if clock.Sleep(ctx, r.retry) != nil {
			return fmt.Errorf("no linearizable read has succeeded yet: %w", err)
		}
	}
}

// grpcHealth keeps the status of the gRPC health service up to date.
type grpcHealth struct {
	server   *health.Server
	index    rpc.ReadIndexer
	election time.Duration
	log      *slog.Logger
	// inMember keeps the status SERVING when the quorum is lost, as in etcd. A liveness probe would otherwise
	// restart the surviving members.
	inMember bool
	quorum   atomic.Bool // the result of the latest check
	// afterFailure is called after each check that has failed, with the time since the first of these failures. It may be nil.
	afterFailure func(context.Context, time.Duration)
}

func newGRPCHealth(index rpc.ReadIndexer, c Config, log *slog.Logger) *grpcHealth {
	h := &grpcHealth{server: health.NewServer(), index: index, election: c.ElectionTimeout, log: log, inMember: c.Member == LocalMember}
	h.server.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	return h
}

// run checks the quorum once per election timeout. The status becomes SERVING when a check succeeds. Outside a
// member, it becomes NOT_SERVING when a check fails.
func (h *grpcHealth) run(ctx context.Context) error {
	var failingSince time.Time
	for reported := healthpb.HealthCheckResponse_NOT_SERVING; ; {
		next := clock.Next(h.election) // aligned, so that one heartbeat round of the leader serves many gateways
		quorum := h.reachesQuorum(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		status := reported
		if quorum {
			status = healthpb.HealthCheckResponse_SERVING
		} else if !h.inMember {
			status = healthpb.HealthCheckResponse_NOT_SERVING
		}
		if status != reported {
			reported = status
			h.server.SetServingStatus("", status)
			h.log.Info("grpc service status changed", "service", "", "status", status.String()) // scripts wait for this line of etcd
		}
		h.quorum.Store(quorum)
		if quorum {
			failingSince = time.Time{}
		} else if h.afterFailure != nil {
			failingSince = cmp.Or(failingSince, time.Now())
			h.afterFailure(ctx, time.Since(failingSince))
		}
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// reachesQuorum reports whether a read index arrives within one election timeout.
func (h *grpcHealth) reachesQuorum(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, h.election)
	defer cancel()
	_, _, err := h.index.Wait(ctx)
	return err == nil
}

// httpHealth implements httpapi.Checker for /health, /livez and /readyz.
type httpHealth struct {
	directory *cluster.Directory
	member    func() uint64
	// configured is Config.Member.
	configured string
	probe      readProbe
	metrics    *healthMetrics
}

func (h *httpHealth) Alarms(ctx context.Context) ([]*etcdserverpb.AlarmMember, error) {
	status, err := members.StoreStatus(ctx, h.directory, h.member())
	if err != nil {
		return nil, err
	}
	var alarms []*etcdserverpb.AlarmMember
	for _, a := range status.Alarms {
		alarms = append(alarms, &etcdserverpb.AlarmMember{MemberID: a.Member, Alarm: etcdserverpb.AlarmType(a.Type)})
	}
	return alarms, nil
}

// repairCheckMax keeps a stalled store from delaying /livez.
const repairCheckMax = 250 * time.Millisecond

// MustKeepRunning implements httpapi.Checker.
func (h *httpHealth) MustKeepRunning(ctx context.Context) bool {
	if h.probe.edge.StaleTolerable() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, repairCheckMax)
	defer cancel()
	status, err := members.StoreStatus(ctx, h.directory, h.member())
	return err == nil && (status.Fenced != "" || status.Filling)
}

// CaughtUp implements httpapi.Checker. A gateway that has chosen its member does not depend on that member.
func (h *httpHealth) CaughtUp(ctx context.Context) error {
	if h.configured == "" {
		return nil
	}
	id, err := h.configuredVoter()
	if err != nil {
		return err
	}
	ctx, cancel := h.probe.edge.Limit(ctx)
	defer cancel()
	at, _, err := h.probe.index.Wait(ctx)
	if err != nil {
		return err
	}
	if err := members.AwaitMemberAt(ctx, h.directory, id, at); err != nil {
		return fmt.Errorf("the member's store has not caught up: %w", err)
	}
	_, err = h.configuredVoter() // the store may have caught up only because the member has replaced itself
	return err
}

// configuredVoter returns the ID of the configured member, or an error if that member does not vote.
func (h *httpHealth) configuredVoter() (uint64, error) {
	view := h.directory.View()
	id, _ := identity.Choose(view, nil, "", h.configured) // no member has the ID 0
	m, _ := view.Member(id)
	if !m.Reachable {
		return 0, errors.New("the member has no usable Raft log, or its consensusd does not respond")
	}
	// The member must know of its promotion too, because a learner does not campaign.
	if m.PendingVoter || m.Status.GetRole() == consensuspb.Status_LEARNER && !m.Learner {
		return 0, errors.New("the member does not vote yet")
	}
	return id, nil
}

func (h *httpHealth) HasLeader() bool { return h.directory.View().Leader != 0 }

func (h *httpHealth) IsLearner() bool {
	m, ok := h.directory.View().Member(h.member())
	return ok && m.Learner && !m.PendingVoter
}

func (h *httpHealth) Read(ctx context.Context, serializable bool) error {
	limited, cancel := h.probe.edge.Limit(ctx)
	defer cancel()
	err := h.probe.read(limited, serializable)
	if err != nil && errors.Is(limited.Err(), context.DeadlineExceeded) {
		return limited.Err()
	}
	return err
}

func (h *httpHealth) Count(kind, name string, ok bool) { h.metrics.count(kind, name, ok) }
