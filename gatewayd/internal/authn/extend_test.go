package authn

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/auth"
)

const testTTL = 5 * time.Minute

// tokenStores is a single store.
type tokenStores struct{ auth.Expiries }

func (s *tokenStores) Exchange(_ context.Context, tokens *storepb.TokenExpiries) <-chan *storepb.TokenExpiries {
	for _, t := range tokens.Tokens {
		s.Extend(auth.TokenID(t.Id), t.Expiry, time.Now().Unix())
		t.Expiry = s.Get(auth.TokenID(t.Id))
	}
	responses := make(chan *storepb.TokenExpiries, 1)
	responses <- tokens
	close(responses)
	return responses
}

// tokenFixture has a gateway and a token that the gateway has just issued.
type tokenFixture struct {
	t       *testing.T
	state   *auth.State
	stores  tokenStores
	gateway *Guard
	token   string
}

func withToken(t *testing.T, test func(*tokenFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &tokenFixture{t: t, state: users(3)}
		f.gateway = f.newGateway()
		f.token = f.issue()
		test(f)
	})
}

func (f *tokenFixture) newGateway() *Guard {
	g := New(Config{TokenTTL: testTTL}, Deps{Stores: &f.stores})
	go g.RunSharing(f.t.Context())
	return g
}

func (f *tokenFixture) issue() string {
	token, err := f.gateway.token(f.state, f.state.Users["alice"])
	if err != nil {
		f.t.Fatal(err)
	}
	return token
}

func (f *tokenFixture) want(ctx context.Context, valid bool, when string) {
	f.t.Helper()
	if _, ok := f.gateway.verify(ctx, f.state, f.token); ok != valid {
		f.t.Fatalf("%s: valid is %t, want %t", when, ok, valid)
	}
}

func (f *tokenFixture) useForAnHour(ctx context.Context) {
	f.t.Helper()
	for range 15 {
		time.Sleep(4 * time.Minute)
		f.want(ctx, true, "in use")
	}
}

func (f *tokenFixture) openStream() context.Context {
	ctx := f.gateway.openStream(f.t.Context(), f.state)
	f.want(ctx, true, "at the start of a stream")
	return ctx
}

func TestTokenExpiresOnlyWhenIdle(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		ctx, idle := f.t.Context(), f.issue()
		f.useForAnHour(ctx)
		if _, ok := f.gateway.verify(ctx, f.state, idle); ok {
			f.t.Error("an unused token from the same second is still valid")
		}
		time.Sleep(testTTL)
		f.want(ctx, false, "after the TTL without use")
	})
}

func TestExtendedTokenCanBeRevoked(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		stream := f.openStream()
		f.useForAnHour(f.t.Context())
		for when, state := range map[string]*auth.State{"after a password change": users(4), "without the user": auth.New()} {
			f.state = state
			f.want(f.t.Context(), false, when)
			f.want(stream, false, when+", in a stream")
		}
	})
}

func TestExtendedTokenIsValidAtOtherGateways(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		f.useForAnHour(f.t.Context())
		time.Sleep(time.Minute)
		f.gateway = f.newGateway()
		f.useForAnHour(f.openStream())
		time.Sleep(testTTL)
		f.gateway = f.newGateway()
		f.want(f.t.Context(), false, "after the TTL without use")
	})
}

func TestStreamOutlivesItsToken(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		f.useForAnHour(f.openStream())
		f.want(f.t.Context(), true, "after an hour of requests in a stream")
		stream := f.openStream()
		time.Sleep(time.Hour)
		f.want(stream, true, "in a stream that was idle")
		f.want(f.t.Context(), false, "outside a stream that was idle")
	})
}

func TestTokenOfFirstReleaseIsExtended(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		claims := append(binary.AppendVarint(nil, time.Now().Add(testTTL).Unix()), "\x03alice"...)
		f.token = base64.RawURLEncoding.EncodeToString(claims) + "." + base64.RawURLEncoding.EncodeToString(signature(f.state, claims))
		f.useForAnHour(f.t.Context())
	})
}

func TestTokensOfOneSecondDiffer(t *testing.T) {
	const encodings = 60
	withToken(t, func(f *tokenFixture) {
		f.gateway.issued.Store(0)
		seen := map[string]bool{}
		for range encodings {
			f.token = f.issue()
			f.want(f.t.Context(), true, "new")
			seen[f.token] = true
		}
		if len(seen) != encodings {
			f.t.Errorf("%d different tokens, want %d", len(seen), encodings)
		}
	})
}
