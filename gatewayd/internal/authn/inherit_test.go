package authn

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// inheritedFrom returns the guards of a member with an --auth-token, and of a gateway that has inherited it.
func inheritedFrom(t *testing.T, spec string) (member, gateway *Guard) {
	t.Helper()
	own, err := ParseTokens(spec)
	if err != nil {
		t.Fatal(err)
	}
	inherited, err := InheritTokens(own.Describe())
	if err != nil || inherited.signs != nil || inherited.Describe() != own.Describe() {
		t.Fatalf("%s is inherited as %s, %v", own.Describe(), inherited.Describe(), err)
	}
	deps := Deps{Edge: firstEpoch(), Stores: &tokenStores{}}
	return New(Config{JWT: own, TokenTTL: time.Minute}, deps), New(Config{JWT: inherited, TokenTTL: time.Minute}, deps)
}

func TestTokensAreValidAtBothMemberAndGatewayForTheTTLOfAJWT(t *testing.T) {
	private, _ := keyPair(t)
	synctest.Test(t, func(t *testing.T) {
		member, gateway := inheritedFrom(t, "jwt,sign-method=ES256,ttl=1h,"+private)
		s := users(3)
		s.Revision = 1
		for _, issuer := range []*Guard{member, gateway} {
			first, err := issuer.token(t.Context(), s, s.Users["alice"])
			if err != nil {
				t.Fatal(err)
			}
			renewal, _ := issuer.token(metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.TokenFieldNameGRPC, first)), s, s.Users["alice"])
			ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.MetadataClientAPIVersionKey, "3.7", rpctypes.TokenFieldNameGRPC, renewal))
			if gateway.state.Store(s); !gateway.MayReopen(gateway.openStream(ctx, s)) {
				t.Error("the stream of a client that logs in again cannot move")
			}
			for _, wait := range []time.Duration{59 * time.Minute, time.Minute + time.Second} {
				time.Sleep(wait)
				_, atMember := member.verify(t.Context(), s, first)
				_, atGateway := gateway.verify(t.Context(), s, first)
				if want := wait == 59*time.Minute; atMember != want || atGateway != want {
					t.Errorf("after %v more, %s is valid at the member: %t, at the gateway: %t", wait, first, atMember, atGateway)
				}
			}
		}
	})
}

func TestGatewayRefusesLoginsIfTheMembersDo(t *testing.T) {
	_, public := keyPair(t)
	_, gateway := inheritedFrom(t, "jwt,sign-method=ES256,"+public)
	s := users(3)
	_, err := gateway.token(t.Context(), s, s.Users["alice"])
	if !errors.Is(err, errVerifyOnly) {
		t.Errorf("the login returned %v", err)
	}
}

func TestSharedKeyIsComparedButNotInherited(t *testing.T) {
	describe := func(key string) string {
		path := filepath.Join(t.TempDir(), "key")
		err := os.WriteFile(path, []byte(key), 0o600)
		j, parsing := ParseTokens("jwt,sign-method=HS256,priv-key=" + path)
		if err != nil || parsing != nil {
			t.Fatal(err, parsing)
		}
		return j.Describe()
	}
	text := describe("one secret")
	_, check, _ := strings.Cut(text, "ttl=5m0s,shared-key-check=")
	if len(check) != 4 || text != describe("one secret") || text == describe("another secret") {
		t.Errorf("the descriptions are %s and %s", text, describe("another secret"))
	}
	_, err := InheritTokens(text)
	if err == nil {
		t.Error("the gateway would verify tokens without a key")
	}
}

func TestWithdrawnKeyVerifiesNoJWT(t *testing.T) {
	private, _ := keyPair(t)
	member, gateway := inheritedFrom(t, "jwt,sign-method=ES256,"+private)
	gateway.JWT.Withdrawn = func() bool { return true }
	s := users(3)
	s.Revision = 1
	for issuer, want := range map[*Guard]bool{member: false, gateway: true} {
		token, err := issuer.token(t.Context(), s, s.Users["alice"])
		_, valid := gateway.verify(t.Context(), s, token)
		if err != nil || valid != want {
			t.Errorf("%s is valid: %t, %v", token, valid, err)
		}
	}
}
