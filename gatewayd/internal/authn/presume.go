package authn

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/services/auth"
)

// PresumeCaller authenticates the caller of a write or a linearizable read without a confirmation of the copy. The request
// must name a key, because only then does a store or the cache check the caller at the request's position in the log.
//
// If presumed is true, the caller has the copy's auth revision. The request then fails with ErrGRPCAuthOldRevision and
// has no effect if users or roles have changed since. In that case it must be repeated after ConfirmCaller.
func (g *Guard) PresumeCaller(ctx context.Context) (_ context.Context, presumed bool, err error) {
	defer request.Of(ctx).Lap(request.Auth)
	epoch := g.epoch.Load()
	s := g.state.Load()
	if s == nil || !s.Enabled || epoch != uint64(g.Edge.Epoch()) { // auth revisions of different epochs are not comparable
		ctx, err = g.requireLevel(ctx, state, needsQuorum)
		return ctx, false, err
	}
	token, ok := tokenOf(ctx)
	if !ok { // a certificate does not depend on the copy
		caller, err := g.caller(ctx, s)
		return auth.WithCaller(ctx, caller), false, err
	}
	caller, valid := g.verify(ctx, s, token)
	if !valid {
		ctx, err = g.ConfirmCaller(ctx)
		return ctx, false, err
	}
	request.Of(ctx).SetUser(caller.User)
	presumed = caller.Revision == auth.AnyRevision // a JWT has a revision of its own
	if presumed {
		caller.Revision = s.Revision
	}
	return auth.WithCaller(ctx, caller), presumed, nil
}

// ConfirmCaller authenticates a caller who has a token by the latest users and roles. It needs a quorum.
func (g *Guard) ConfirmCaller(ctx context.Context) (context.Context, error) {
	defer request.Of(ctx).Lap(request.Auth)
	token, _ := tokenOf(ctx)
	caller, err := g.verifyByLatest(ctx, token)
	request.Of(ctx).SetUser(caller.User)
	return auth.WithCaller(ctx, caller), err
}

// verifyByLatest returns the user of a token by the latest users and roles. With auth disabled, a token is ignored.
func (g *Guard) verifyByLatest(ctx context.Context, token string) (auth.Caller, error) {
	s, err := g.latest(ctx)
	if err != nil || !s.Enabled {
		return auth.Anonymous, err
	}
	caller, valid := g.verify(ctx, s, token)
	if !valid {
		return auth.Anonymous, rpctypes.ErrGRPCInvalidAuthToken
	}
	return caller, nil
}
