package identity

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// registrationTTLDefault applies when RegistrationConfig.TTL is 0.
	registrationTTLDefault = 15 * time.Second
	// registerRetry is the pause after a failed registration.
	registerRetry = 200 * time.Millisecond
	// deregisterMax limits how long a stopping gateway tries to deregister.
	deregisterMax = 500 * time.Millisecond
)

// RegistrationConfig holds the settings and dependencies of a Registration.
type RegistrationConfig struct {
	// TTL is the TTL of the registration's lease; 0 selects 15 s.
	TTL time.Duration
	// RequestTimeout limits each proposal.
	RequestTimeout time.Duration
	// Session proposes the gateway's own commands, which do not count as client writes.
	Session rpc.Proposer
	// Renew renews a lease and returns its TTL, or 0 if the lease does not exist.
	Renew func(ctx context.Context, lease int64) (ttl int64, err error)
	// AfterRenewal is called after each new lease, and after each attempt to renew the lease.
	AfterRenewal func(context.Context)
	// Watchers returns the gateway's current number of watchers.
	Watchers func() int64
	// Terms has the term that the row publishes.
	Terms *AuthTerms
	Log   *slog.Logger
}

// Registration keeps a gateway in the cluster's list of gateways, under a lease.
type Registration struct {
	config     RegistrationConfig
	binding    *Binding
	registered chan struct{} // closed after the first registration
}

// NewRegistration returns a Registration for the gateway of b.
func NewRegistration(b *Binding, c RegistrationConfig) *Registration {
	c.TTL = cmp.Or(c.TTL, registrationTTLDefault)
	return &Registration{config: c, binding: b, registered: make(chan struct{})}
}

// Run keeps the gateway registered until ctx ends, then deregisters it and returns ctx's error. A new row replaces
// the previous row and revokes its lease, so a gateway that rebinds is never missing from the list.
func (r *Registration) Run(ctx context.Context) error {
	ctx = auth.WithCaller(ctx, auth.Caller{}) // the gateway's own commands belong to no user
	var current int64
	for ctx.Err() == nil {
		lease := rand.Int64N(1<<62) + 1
		began := time.Now()
		if err := r.register(ctx, lease, 0); err != nil {
			r.config.Log.Debug("registering the gateway failed; retrying", "err", err)
			_ = clock.Sleep(ctx, registerRetry) // the loop checks ctx
			continue
		}
		r.config.Terms.extendLease(began, r.config.TTL.Truncate(time.Second))
		r.config.AfterRenewal(ctx)
		if current == 0 {
			close(r.registered)
		}
		current = lease
		r.keepAlive(ctx, lease)
	}
	if current != 0 {
		r.deregister(ctx, current)
	}
	return ctx.Err()
}

// Wait waits up to one election timeout for the first registration. The gateway calls it before it accepts
// clients, so that a client that reaches the gateway also finds it in the member list.
func (r *Registration) Wait(ctx context.Context) {
	_ = clock.SleepOrWake(ctx, r.binding.election, r.registered)
}

// register proposes the gateway's row.
func (r *Registration) register(ctx context.Context, lease, watchers int64) error {
	term := r.config.Terms.beginProposal()
	row := r.binding.Row()
	row.Lease, row.Ttl = lease, int64(r.config.TTL/time.Second)
	row.Watchers, row.AuthTerm = watchers, new(int64(term))
	err := r.propose(ctx, logpb.Command_GATEWAY, row)
	if err == nil {
		r.config.Terms.commitProposal(term)
	}
	return err
}

// keepAlive renews the lease until the lease is gone, the gateway rebinds or ctx ends. Gateways do not connect to
// each other, so the row also publishes the number of watchers and the auth term. A new term costs one log entry. The
// number of watchers costs at most one log entry per renewal.
func (r *Registration) keepAlive(ctx context.Context, lease int64) {
	terms := r.config.Terms
	for published, next := int64(0), clock.Next(r.config.TTL/3); ; {
		select {
		case <-next:
			next = clock.Next(r.config.TTL / 3)
			alive := r.renew(ctx, lease)
			if !alive {
				return
			}
		case <-terms.changed:
		case <-r.binding.rebound:
			return
		case <-ctx.Done():
			return
		}
		watchers := r.config.Watchers()
		if watchers != published || terms.outdated() {
			err := r.register(ctx, lease, watchers)
			if err == nil {
				published = watchers
			}
		}
	}
}

// renew tries to renew the lease. It returns false if the lease no longer exists.
func (r *Registration) renew(ctx context.Context, lease int64) bool {
	began := time.Now()
	ttl, err := r.config.Renew(ctx, lease)
	if err == nil {
		r.config.Terms.extendLease(began, time.Duration(ttl)*time.Second)
	}
	if err == nil && ttl == 0 {
		return false
	}
	r.config.AfterRenewal(ctx)
	return true
}

func (r *Registration) deregister(ctx context.Context, lease int64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deregisterMax)
	defer cancel()
	if err := r.propose(ctx, logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: lease}); err != nil {
		r.config.Log.Debug("deregistering the gateway failed; it stays listed until its lease expires", "err", err)
	}
}

func (r *Registration) propose(ctx context.Context, kind logpb.Command_Kind, m proto.Message) error {
	body, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.config.RequestTimeout)
	defer cancel()
	_, err = r.config.Session.Propose(ctx, kind, body)
	return err
}
