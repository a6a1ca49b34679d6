package authn

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/request"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// PresumeCaller authenticates the caller of a write or a linearizable read without a confirmation of the copy. The request
// must name a key, because only then does a store or the cache check the caller at the request's position in the log.
//
// A caller with a simple token gets the copy's auth revision and epoch. If either is outdated, the request fails with
// ErrGRPCAuthOldRevision and has no effect. It must then be repeated after ConfirmCaller.
func (g *Guard) PresumeCaller(ctx context.Context) (context.Context, error) {
	defer request.Of(ctx).Lap(request.Auth)
	epoch := g.epoch.Load()
	s := g.state.Load()
	if s == nil || !s.Enabled || epoch == 0 {
		return g.requireLevel(ctx, state, needsQuorum)
	}
	token, ok := tokenOf(ctx)
	if !ok { // a certificate does not depend on the copy
		caller, err := g.caller(ctx, s)
		return auth.WithCaller(ctx, caller), err
	}
	caller, valid := g.verify(ctx, s, token)
	if !valid {
		return g.ConfirmCaller(ctx)
	}
	request.Of(ctx).SetUser(caller.User)
	if caller.Revision == auth.AnyRevision { // a JWT has a revision of its own
		caller.Revision, caller.Epoch = s.Revision, epoch
	}
	return auth.WithCaller(ctx, caller), nil
}

// ConfirmCaller authenticates a caller who has a token by the latest users and roles. It needs a quorum.
func (g *Guard) ConfirmCaller(ctx context.Context) (context.Context, error) {
	defer request.Of(ctx).Lap(request.Auth)
	token, _ := tokenOf(ctx)
	caller, err := g.verifyByLatest(ctx, token)
	if err == nil || errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
		request.Of(ctx).SetUser(caller.User)
	}
	return auth.WithCaller(ctx, caller), err
}

// verifyByLatest returns the user of a token by the latest users and roles. With auth disabled, a token is ignored.
func (g *Guard) verifyByLatest(ctx context.Context, token string) (auth.Caller, error) {
	s, err := g.current(ctx)
	if err != nil || !s.Enabled {
		return auth.Anonymous, err
	}
	caller, valid := g.verify(ctx, s, token)
	if !valid {
		return auth.Anonymous, rpctypes.ErrGRPCInvalidAuthToken
	}
	return caller, nil
}
