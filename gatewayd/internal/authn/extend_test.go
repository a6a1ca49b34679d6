package authn

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

const testTTL = 5 * time.Minute

// tokenStores is a single store.
type tokenStores struct {
	auth.Expiries
	clock auth.Clock
}

func (s *tokenStores) Exchange(_ context.Context, tokens *storepb.TokenExpiries) <-chan *storepb.TokenExpiries {
	for _, t := range tokens.Tokens {
		id, now := auth.TokenID(t.Id), s.clock.Now()
		s.Extend(id, now.Import(t.Remaining), now.Steady.Unix())
		t.Remaining = now.Export(s.Get(id))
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
	// step is the offset of all wall clocks, in nanoseconds.
	step atomic.Int64
}

func (f *tokenFixture) wall() time.Time { return time.Now().Add(time.Duration(f.step.Load())) }

func withToken(t *testing.T, test func(*tokenFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &tokenFixture{t: t, state: users(3)}
		f.stores.clock.Wall = f.wall
		f.gateway = f.newGateway()
		f.token = f.issue()
		test(f)
	})
}

func (f *tokenFixture) newGateway() *Guard {
	g := New(Config{TokenTTL: testTTL}, Deps{Edge: firstEpoch(), Stores: &f.stores})
	g.clock = auth.Clock{Wall: f.wall}
	g.clock.Now()
	go g.RunSharing(f.t.Context())
	return g
}

func (f *tokenFixture) issue() string {
	token, err := f.gateway.token(f.t.Context(), f.state, f.state.Users["alice"])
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
	ctx := metadata.NewIncomingContext(f.t.Context(), metadata.Pairs(rpctypes.TokenFieldNameGRPC, f.token))
	ctx = f.gateway.openStream(ctx, f.state)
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
		f.token = base64.RawURLEncoding.EncodeToString(claims) + "." + base64.RawURLEncoding.EncodeToString(signature(f.state.Secret, claims))
		f.useForAnHour(f.t.Context())
	})
}

func TestTokensOfOneSecondDiffer(t *testing.T) {
	const encodings = 30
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

func TestStepOfTheWallClockChangesNoLifetime(t *testing.T) {
	for _, step := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
		withToken(t, func(f *tokenFixture) {
			ctx, idle := f.t.Context(), []string{f.issue()}
			f.step.Store(int64(step))
			idle = append(idle, f.issue())
			f.useForAnHour(ctx)
			f.token = f.issue()
			f.useForAnHour(ctx)
			for _, f.token = range idle {
				f.want(ctx, false, "idle after a step of "+step.String())
			}
			f.step.Store(0)
			for _, f.token = range idle {
				f.want(ctx, false, "idle after the correction of "+step.String())
			}
		})
	}
}

func TestTokenIsValidAtAGatewayWhoseClockIsAhead(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		first := f.gateway
		f.gateway = New(first.Config, first.Deps)
		f.gateway.clock = auth.Clock{Wall: func() time.Time { return time.Now().Add(24 * time.Hour) }}
		go f.gateway.RunSharing(f.t.Context())
		f.want(f.t.Context(), true, "directly after the login")
		f.useForAnHour(f.t.Context())
		time.Sleep(testTTL)
		f.gateway = first
		f.want(f.t.Context(), false, "idle, at the first gateway")
	})
}

func TestLoginAfterAStepWithAFullTable(t *testing.T) {
	withToken(t, func(f *tokenFixture) {
		var id auth.TokenID
		for n, now := uint64(0), time.Now().Unix(); n == 0 || f.gateway.extended.Get(id) != 0; n++ {
			binary.BigEndian.PutUint64(id[:], n)
			f.gateway.extended.Extend(id, now+1, now)
		}
		f.step.Store(int64(time.Hour))
		f.token = f.issue()
		f.want(f.t.Context(), true, "new")
	})
}
