package authn

import (
	"context"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/services/clock"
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

// extend reports whether a token is unexpired as far as this gateway knows, and extends it if so.
func (g *Guard) extend(t signedToken) bool {
	now := time.Now()
	expiry := max(t.expiry, g.extended.Get(t.id))
	if now.Unix() >= expiry {
		return false
	}
	// With JWTs configured, simple tokens are left over from an earlier configuration.
	if later := unixCeil(now.Add(g.TokenTTL)); later > expiry && g.JWT == nil {
		g.extended.Extend(t.id, later, now.Unix())
		g.unshared.Extend(t.id, later, now.Unix())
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
		if t.expiry = known.Tokens[0].Expiry; g.extend(t) {
			g.extended.Extend(t.id, t.expiry, time.Now().Unix()) // extend skips an expiry that it does not raise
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
	for id, expiry := range expiries {
		tokens = append(tokens, &storepb.TokenExpiries_Token{Id: id[:], Expiry: expiry})
	}
	for some := range slices.Chunk(tokens, shareTokensMax) {
		limited, cancel := context.WithTimeout(ctx, shareTimeout)
		for range g.Stores.Exchange(limited, &storepb.TokenExpiries{Tokens: some}) {
			// A store that misses a report gets another after the token's next use.
		}
		cancel()
	}
}
