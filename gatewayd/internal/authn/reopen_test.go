package authn

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestMayReopenPredictsTheNextAuthentication(t *testing.T) {
	private, _ := keyPair(t)
	signer, err := ParseTokens("jwt,sign-method=ES256,ttl=5m," + private)
	if err != nil {
		t.Fatal(err)
	}
	const ttl = 5 * time.Minute
	for name, c := range map[string]struct {
		jwt                 *JWT
		version             string
		tokenAge, streamAge time.Duration
		generation          uint64
		want                bool
		// first is true if the token is from the first login of its client.
		first bool
	}{
		"the client logs in again":             {nil, "3.5", 0, 2 * ttl, 3, true, false},
		"its password has changed":             {nil, "3.5", 0, 0, 4, false, false},
		"an old client reuses a valid token":   {nil, "3.4", 0, ttl / 2, 3, true, false},
		"an old client reuses a revoked token": {nil, "3.4", 0, 0, 4, false, false},
		"an old client's token expires soon":   {nil, "3.4", 0, ttl - time.Second, 3, false, false},
		"a program's own token has expired":    {nil, "3.7", time.Minute, 2 * ttl, 3, false, false},
		"the client logs in for a JWT":         {signer, "3.7", 0, 2 * ttl, 3, true, false},
		"the password of a JWT has changed":    {signer, "3.7", 0, 0, 4, false, false},
		"a program's own JWT":                  {signer, "3.7", time.Minute, 0, 3, false, false},
		"a program's own new JWT":              {signer, "3.7", 0, 2 * ttl, 3, false, true},
		"a program's own new token":            {nil, "3.7", 0, 2 * ttl, 3, false, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := New(Config{TokenTTL: ttl, JWT: c.jwt}, Deps{Edge: firstEpoch(), Stores: &tokenStores{}})
			s := users(3)
			s.Revision = 1
			token, err := g.token(t.Context(), s, s.Users["alice"])
			if err == nil && !c.first {
				token, err = g.token(metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.TokenFieldNameGRPC, token)), s, s.Users["alice"])
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(c.tokenAge)
			md := metadata.Pairs(rpctypes.MetadataClientAPIVersionKey, c.version, rpctypes.TokenFieldNameGRPC, token)
			ctx := g.openStream(metadata.NewIncomingContext(t.Context(), md), s)
			time.Sleep(c.streamAge)
			g.state.Store(users(c.generation))
			if g.MayReopen(ctx) != c.want {
				t.Errorf("%s: MayReopen returned %t", name, !c.want)
			}
		})
	}
}
