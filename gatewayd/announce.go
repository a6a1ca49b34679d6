package gatewayd

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/clock"
)

// How a gateway is listed.
const (
	// registrationTTLDefault applies when Config.RegistrationTTL is 0.
	registrationTTLDefault = 15 * time.Second
	// announceRetry is the pause after a refusal.
	announceRetry = 200 * time.Millisecond
	// withdrawMax bounds the last word of a gateway that stops.
	withdrawMax = 500 * time.Millisecond
)

// announce keeps the gateway listed, under a lease of its own, until ctx ends; then
// it takes it off the list. A new row replaces the one before and ends its lease, so a gateway
// that turns to another member is never missing.
func (f *face) announce(ctx context.Context) error {
	// The gateway's own commands are nobody's.
	ctx = auth.WithCaller(ctx, auth.Caller{})
	var listed int64
	for ctx.Err() == nil {
		lease := rand.Int64N(1<<62) + 1
		if err := f.list(ctx, lease, 0); err != nil {
			f.log.Debug("not listed yet", "err", err)
			select {
			case <-time.After(announceRetry):
			case <-ctx.Done():
			}
			continue
		}
		f.listedOnce.Do(func() { close(f.listed) })
		listed = lease
		f.stayListed(ctx, lease)
	}
	if listed != 0 {
		f.withdraw(ctx, listed)
	}
	return ctx.Err()
}

func (f *face) list(ctx context.Context, lease, watchers int64) error {
	g := f.row(f.member())
	g.Lease, g.Ttl, g.Watchers = lease, int64(f.registrationTTL/time.Second), watchers
	return f.proposeOwn(ctx, logpb.Command_GATEWAY, g)
}

func (f *face) proposeOwn(ctx context.Context, kind logpb.Command_Kind, m proto.Message) error {
	body, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	limited, cancel := f.edge.Limit(ctx)
	defer cancel()
	_, err = f.session.Propose(limited, kind, body)
	return err
}

// stayListed keeps the lease alive until it is gone, the gateway speaks for another
// member, or ctx ends. Gateways do not reach each other, so the row also tells the number
// of watchers: at most one log entry a renewal, and none while the number stays.
func (f *face) stayListed(ctx context.Context, lease int64) {
	for told, next := int64(0), clock.Next(f.registrationTTL/3); ; {
		select {
		case <-next:
			next = clock.Next(f.registrationTTL / 3)
		case <-f.moved:
			return
		case <-ctx.Done():
			return
		}
		if ttl, err := f.renewer.Renew(ctx, lease); err == nil && ttl == 0 {
			return
		}
		f.members.Remember(ctx)
		if now := int64(sum(f.watchMetrics, "quartet_gatewayd_watch_watchers")); now != told && f.list(ctx, lease, now) == nil {
			told = now
		}
	}
}

func (f *face) withdraw(ctx context.Context, lease int64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawMax)
	defer cancel()
	if err := f.proposeOwn(ctx, logpb.Command_LEASE_REVOKE, &etcdserverpb.LeaseRevokeRequest{ID: lease}); err != nil {
		f.log.Debug("stays listed until its lease ends", "err", err)
	}
}

// waitListed gives the gateway's row an election timeout to be there before clients
// are: who finds the gateway finds it in lists, too.
func (f *face) waitListed(ctx context.Context) {
	select {
	case <-f.listed:
	case <-time.After(f.election):
	case <-ctx.Done():
	}
}
