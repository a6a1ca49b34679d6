package authn

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// An open stream may receive an event if its client could read that event with a new request. A token stands for the
// password of its login: while that password is valid, the client can get a new token. So the token's expiry ends no
// watcher, and neither does a change of other users that outdates a JWT. A user without a password has only the JWT.

// heldToken describes the token of a stream at a time when it was valid.
type heldToken struct {
	caller auth.Caller
	// generation is that of the user's password.
	generation uint64
	// expiry is set only for a JWT that has one.
	expiry time.Time
}

// hold records that the stream's token is valid in s.
func (in *stream) hold(s *auth.State, token string, caller auth.Caller) {
	held := heldToken{caller: caller}
	if u := s.User(caller.User); u != nil {
		held.generation = u.Generation
	}
	if earlier := in.held.Load(); earlier != nil && earlier.generation == held.generation {
		return
	}
	if claims := peekClaims(token); claims.ExpiresAt != nil {
		held.expiry = claims.ExpiresAt.Time
	}
	in.held.Store(&held)
}

// Watch returns an error unless the caller may create a watcher for a range. clientv3 cannot replace the credentials of a
// stream, so it gets rpc.ErrLogInAgain instead of a refusal if another stream may have valid ones.
func (g *Guard) Watch(ctx context.Context, key, end []byte) error {
	s, err := g.confirmedOrStale(ctx, needsNothing)
	if err == nil && s.Version < g.announced.Load() {
		// The copy is known to be stale, and the change feed would deliver new events.
		s, err = g.fromStore(ctx)
	}
	if err != nil || !s.Enabled {
		return err
	}
	caller, err := g.caller(ctx, s)
	if err == nil {
		err = s.Read(caller, key, end)
	}
	if err == nil || streamOf(ctx) == nil || !rpc.Resumes(ctx) {
		return err
	}
	verdict := g.Recheck(ctx, key, end)
	if rpc.NeedsNewCredentials(verdict) || (verdict == nil && errors.Is(err, rpctypes.ErrGRPCAuthOldRevision)) {
		return verdict
	}
	return err
}

// Recheck returns an error unless a stream may receive an event of a range now. It does not block, and needs a loaded copy.
// If rpc.NeedsNewCredentials is true for the error, the client may succeed on another stream.
func (g *Guard) Recheck(ctx context.Context, key, end []byte) error {
	s := g.state.Load() // a new signing key ends ctx before it is stored
	err := rpc.CheckCertificate(ctx)
	if cause := context.Cause(ctx); rpc.NeedsNewCredentials(cause) {
		return cause
	}
	if err != nil || !s.Enabled {
		return err
	}
	in := streamOf(ctx)
	held := in.held.Load()
	switch {
	case held != nil:
		err = s.Read(auth.Caller{User: held.caller.User, Revision: auth.AnyRevision}, key, end)
		if err == nil && g.isWithdrawn(s, held) { // a login cannot help a user who lacks the permission
			return rpc.ErrLogInAgain
		}
		return err
	case hasToken(ctx) && in.outrun:
		return rpc.ErrLogInAgain
	case hasToken(ctx):
		return rpctypes.ErrGRPCInvalidAuthToken
	}
	err = s.Read(auth.Caller{User: g.certifiedUser(ctx), Revision: auth.AnyRevision}, key, end)
	if err != nil && in.outrun && rpc.Resumes(ctx) { // clientv3 sends no token while auth is disabled
		return rpc.ErrLogInAgain
	}
	return err
}

// isWithdrawn reports whether a token no longer proves who its holder is. The token's user must exist.
func (g *Guard) isWithdrawn(s *auth.State, held *heldToken) bool {
	u := s.User(held.caller.User)
	switch {
	case held.caller.Revision == auth.AnyRevision: // a simple token
		return u.Generation != held.generation
	case g.JWT.Withdrawn != nil && g.JWT.Withdrawn():
		return true
	case u.Generation == held.generation && !u.Options.GetNoPassword():
		return false
	}
	return held.caller.Revision < s.Revision || (!held.expiry.IsZero() && !time.Now().Before(held.expiry))
}

// JWTPeriod returns a number that rises whenever a JWT may have become invalid without a change of the users and roles.
func (g *Guard) JWTPeriod() uint64 {
	if g.JWT == nil {
		return 0
	}
	return uint64(time.Now().Unix())
}
