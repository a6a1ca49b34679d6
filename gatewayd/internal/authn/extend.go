package authn

import (
	"context"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// A gateway periodically reports the tokens that it has extended to all stores. A gateway that gets
// a token which looks expired asks the stores before it refuses the token. So a client can fail over
// long after it has authenticated. A lost report can only shorten the life of a token.

const (
	// The interval between reports is a quarter of the TTL, within these limits.
	shareEveryMin = 100 * time.Millisecond
	shareEveryMax = 10 * time.Second
	// shareTokensMax limits the tokens in one report.
	shareTokensMax = 4096
	// shareTimeout limits the wait for the stores' responses.
	shareTimeout = time.Second
)

// Stores keeps token expiries for all gateways.
type Stores interface {
	// Exchange sends expiries to every store. The channel receives each store's expiries of the same
	// tokens, and is closed when all stores have responded or failed, or ctx has ended.
	Exchange(ctx context.Context, tokens *storepb.TokenExpiries) <-chan *storepb.TokenExpiries
}

// register records a new token, and reports false if the table is full. It waits until one store has the token,
// because a gateway whose wall clock is ahead accepts the token only from there.
func (g *Guard) register(ctx context.Context, id auth.TokenID, now auth.Instant) bool {
	expiry := g.renew(id, now)
	if g.extended.Get(id) < expiry {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	<-g.Stores.Exchange(ctx, &storepb.TokenExpiries{Tokens: []*storepb.TokenExpiries_Token{report(id, expiry, now)}})
	return true
}

// renew gives a token a full TTL, and returns its expiry.
func (g *Guard) renew(id auth.TokenID, now auth.Instant) int64 {
	expiry := unixCeil(now.Steady.Add(g.TokenTTL))
	g.extended.Extend(id, expiry, now.Steady.Unix())
	g.unshared.Extend(id, expiry, now.Steady.Unix())
	return expiry
}

func report(id auth.TokenID, expiry int64, now auth.Instant) *storepb.TokenExpiries_Token {
	t := &storepb.TokenExpiries_Token{Id: id[:]}
	t.Remaining = now.Export(expiry)
	return t
}

// extend reports whether a token is unexpired, and extends it if so. shared is the expiry from a store, or 0.
func (g *Guard) extend(t signedToken, shared int64) bool {
	now, recorded := g.clock.Now(), g.extended.Get(t.id)
	if now.Steady.Unix() >= max(recorded, shared) && now.Latest().Unix() >= t.expiry {
		return false
	}
	// With JWTs configured, a simple token replaces a JWT or is left over from an earlier configuration.
	if g.JWT == nil && unixCeil(now.Steady.Add(g.TokenTTL)) > recorded {
		g.renew(t.id, now)
	}
	return true
}

// extendShared is extend for a token that another gateway may have extended.
func (g *Guard) extendShared(ctx context.Context, t signedToken) bool {
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	for known := range g.Stores.Exchange(ctx, &storepb.TokenExpiries{Tokens: []*storepb.TokenExpiries_Token{{Id: t.id[:]}}}) {
		if len(known.Tokens) != 1 {
			continue
		}
		now := g.clock.Now()
		if shared := now.Import(known.Tokens[0].Remaining); g.extend(t, shared) {
			g.extended.Extend(t.id, shared, now.Steady.Unix()) // extend records nothing if JWTs are configured
			return true
		}
	}
	return false
}

// RunSharing reports extended tokens to the stores until ctx ends, and returns its error.
func (g *Guard) RunSharing(ctx context.Context) error {
	for clock.Sleep(ctx, min(max(g.TokenTTL/4, shareEveryMin), shareEveryMax)) == nil {
		g.share(ctx, g.unshared.Drain())
	}
	return ctx.Err()
}

func (g *Guard) share(ctx context.Context, expiries map[auth.TokenID]int64) {
	tokens := make([]*storepb.TokenExpiries_Token, 0, len(expiries))
	now := g.clock.Now()
	for id, expiry := range expiries {
		tokens = append(tokens, report(id, expiry, now))
	}
	for some := range slices.Chunk(tokens, shareTokensMax) {
		limited, cancel := context.WithTimeout(ctx, shareTimeout)
		for range g.Stores.Exchange(limited, &storepb.TokenExpiries{Tokens: some}) {
			// A store that misses a report gets another after the token's next use.
		}
		cancel()
	}
}
