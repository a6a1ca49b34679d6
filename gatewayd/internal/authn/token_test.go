package authn

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
)

func users(generation uint64) *auth.State {
	s := auth.New()
	s.Enabled, s.Secret = true, []byte("secret")
	s.Users["alice"] = &auth.User{User: &authpb.User{Name: []byte("alice")}, Generation: generation}
	return s
}

func TestSignedTokens(t *testing.T) {
	g := New(Config{TokenTTL: time.Minute}, Deps{Edge: firstEpoch(), Stores: &tokenStores{}})
	s := users(3)
	token, err := g.token(t.Context(), s, s.Users["alice"])
	if err != nil {
		t.Fatal(err)
	}
	if c, ok := g.verify(t.Context(), s, token); !ok || c.User != "alice" || c.Revision != auth.AnyRevision {
		t.Errorf("verified as %v, %t", c, ok)
	}
	otherSecret := users(3)
	otherSecret.Secret = []byte("another")
	claims, mac, _ := strings.Cut(token, ".")
	for name, bad := range map[string]struct {
		s     *auth.State
		token string
	}{
		"expired":             {s, sign(s.Secret, s.Users["alice"], time.Now().Add(-time.Second), 0)},
		"another password":    {users(4), token},
		"another secret":      {otherSecret, token},
		"no such user":        {auth.New(), token},
		"without a signature": {s, claims},
		"another signature":   {s, claims + "." + mac[1:]},
		"empty":               {s, ""},
		"a dot":               {s, "."},
	} {
		if c, ok := g.verify(t.Context(), bad.s, bad.token); ok {
			t.Errorf("%s: accepted as %v", name, c)
		}
	}
}

func FuzzVerify(f *testing.F) {
	g := New(Config{TokenTTL: time.Minute}, Deps{Edge: firstEpoch()})
	s := users(3)
	f.Add("AAAA.AAAA")
	f.Add("")
	f.Fuzz(func(t *testing.T, token string) {
		if c, ok := g.verify(t.Context(), s, token); ok {
			t.Errorf("%q is accepted as %v", token, c)
		}
	})
}

// keyPair writes a pair for ES256 and returns the options that name it.
func keyPair(t *testing.T) (private, public string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	priv, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	pub, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	write := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	return "priv-key=" + write("EC PRIVATE KEY", priv), "pub-key=" + write("PUBLIC KEY", pub)
}

func TestJWT(t *testing.T) {
	private, public := keyPair(t)
	parse := func(options ...string) *JWT {
		t.Helper()
		j, err := ParseTokens("jwt,sign-method=ES256," + strings.Join(options, ","))
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	signer, verifier := parse(private, public, "ttl=1m"), parse(public)
	token, err := signer.sign("alice", 7, false)
	if err != nil {
		t.Fatal(err)
	}
	if c, ok := verifier.verify(token, time.Now()); !ok || c != (auth.Caller{User: "alice", Revision: 7}) {
		t.Errorf("verified as %v, %t", c, ok)
	}
	if _, ok := verifier.verify(token, time.Now().Add(time.Hour)); ok {
		t.Error("accepted after its time")
	}
	if _, err := verifier.sign("alice", 7, false); err == nil {
		t.Error("signed with a public key")
	}
	stranger, _ := keyPair(t)
	if forged, err := parse(stranger).sign("alice", 7, false); err != nil {
		t.Error(err)
	} else if _, ok := verifier.verify(forged, time.Now()); ok {
		t.Error("accepted with a stranger's signature")
	}
	for _, spec := range []string{",ttl=5m", "jwt,sign-method=ES256,ttl=0," + private, "jwt,sign-method=ES256,ttl=-1s," + private} {
		_, err := ParseTokens(spec)
		if err != nil {
			t.Errorf("%q, which etcd accepts: %v", spec, err)
		}
	}
	for _, spec := range []string{"", "jwt", "jwt,sign-method=none," + private, "jwt,sign-method=ES256", "jwt,sign-method=ES256,priv-key=/none",
		"jwt,sign-method=ES256," + private + ",ttl=x", "jwt,sign-method=ES256," + stranger + "," + public, "jwt,sign-method=RS256," + private} {
		if _, err := ParseTokens(spec); err == nil {
			t.Errorf("%q is accepted", spec)
		}
	}
}
