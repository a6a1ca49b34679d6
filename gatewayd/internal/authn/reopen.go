package authn

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

const (
	// loginWithin is the greatest age of a token that counts as issued for the stream that it opens.
	loginWithin = 10 * time.Second
	// tokenLeftMin is the least time for which a token must stay valid if the client will use it again.
	tokenLeftMin = 30 * time.Second
)

// presentedUser returns the user of the token that a caller has sent, even if that token is no longer valid, or "".
func (g *Guard) presentedUser(ctx context.Context, s *auth.State) string {
	token, _ := tokenOf(ctx)
	t, simple := parseSigned(s, s.Secret, token)
	if !simple && g.JWT != nil {
		return peekClaims(token).User
	}
	return t.user
}

// loginOf returns the user whose client has logged in for a new stream, or nil. Such a client logs in again for its next
// stream, whereas any other client uses the same token again. clientv3 logs in when it starts and before each stream, and
// sends its previous token with the login. So the token of such a stream is new, and renews another one.
func (g *Guard) loginOf(ctx context.Context, s *auth.State, token, user string) *auth.User {
	if !rpc.LogsInForStreams(ctx) {
		return nil
	}
	ttl := g.TokenTTL
	if g.JWT != nil {
		ttl = g.JWT.ttl
	}
	var issued time.Time
	t, _ := parseSigned(s, s.Secret, token)
	if t.renews {
		issued = time.Unix(t.expiry, 0).Add(-ttl)
	} else if claims := peekClaims(token); claims.Renews {
		issued = claims.ExpiresAt.Add(-ttl)
	}
	if g.clock.Now().Wall.Sub(issued).Abs() > loginWithin {
		return nil
	}
	return s.User(user)
}

// MayReopen reports whether the client of a stream could authenticate for another one. It uses the copy of users and roles,
// and does not block. It does not check permissions, because the hub judges each watcher at its events.
func (g *Guard) MayReopen(ctx context.Context) bool {
	s := g.state.Load()
	if s == nil || s.Version < g.announced.Load() {
		return false
	}
	return !s.Enabled || g.nextUser(ctx, s) != ""
}

// nextUser returns the user of the client's next stream, or "" if the client may fail to authenticate.
func (g *Guard) nextUser(ctx context.Context, s *auth.State) string {
	token, ok := tokenOf(ctx)
	if !ok {
		return g.certifiedUser(ctx)
	}
	if in := streamOf(ctx); in != nil && in.login != nil {
		now := s.User(string(in.login.Name))
		if now == nil || now.Generation != in.login.Generation {
			return "" // the password has changed
		}
		return string(now.Name)
	}
	t, ok := parseSigned(s, s.Secret, token)
	if !ok || g.extended.Get(t.id) < g.clock.Now().Steady.Add(tokenLeftMin).Unix() {
		return ""
	}
	return t.user
}
