package authn

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/crypto/bcrypt"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// unprotected returns a gateway of a cluster without auth. A secret shows that auth has been enabled before.
func unprotected(t *testing.T, secret string) (*Guard, *members) {
	m := &members{first: auth.New(), roundTrip: time.Millisecond}
	m.first.Secret = []byte(secret)
	m.now.Store(m.first)
	g := m.gateway(t)
	<-g.first
	g.Config = Config{TokenTTL: time.Minute, BcryptCost: bcrypt.MinCost}
	g.Log = slog.New(slog.DiscardHandler)
	return g, m
}

// The gateway begins to serve clients when EnableOnce returns nil.
func TestEnableOnceSucceedsOnlyWithAuthEnabled(t *testing.T) {
	for password, usable := range map[string]bool{"password": true, "p\x00w\x00": false, "\xff": false} {
		synctest.Test(t, func(t *testing.T) {
			g, m := unprotected(t, "")
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := g.EnableOnce(ctx, password, "a flag")
			if (err == nil) != usable || g.Enabled() != usable {
				t.Fatalf("%q: got %v and enabled=%t", password, err, g.Enabled())
			}
			if usable && bcrypt.CompareHashAndPassword(m.now.Load().User(auth.Root).Password, []byte(password)) != nil {
				t.Error("root has another password")
			}
		})
	}
}

func TestRootPasswordChangesNothingAfterAuthWasDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, m := unprotected(t, "secret")
		err := g.enableStep(t.Context(), "password", "a flag")
		if err != nil || m.now.Load() != m.first {
			t.Errorf("the users or roles have changed, or the step failed: %v", err)
		}
	})
}

func TestClusterWithARoleOrARestoreIsNotNew(t *testing.T) {
	for _, c := range []struct {
		epoch logid.Epoch
		roles string
		used  bool
	}{{1, "root", false}, {1, "shop", true}, {1, "root shop", true}, {2, "", true}} {
		m := &members{first: auth.New()}
		for name := range strings.FieldsSeq(c.roles) {
			m.first.Roles[name] = &authpb.Role{Name: []byte(name)}
		}
		g := New(Config{}, Deps{Edge: rpc.New(rpc.Config{Directory: &restorable{epoch: c.epoch}}), Reader: m})
		_, used, err := g.readUse(t.Context(), store.Floor{})
		if err != nil || used != c.used {
			t.Errorf("%+v: got %t, %v", c, used, err)
		}
	}
}

func TestStreamsMoveOnlyIfTheCertificateWorksAgain(t *testing.T) {
	inShop(t, func(s *shop) {
		bob := s.certified("bob", tls.RequireAndVerifyClientCert)
		check := func(name string, want bool) {
			got := s.g.MayReopen(bob)
			if got != want {
				s.t.Errorf("%s: got %t", name, got)
			}
		}
		check("without --client-cert-auth", false)
		s.g.CertNames = true
		check("a valid certificate", true)
		s.g.announced.Store(1)
		check("a stale copy", false)
	})
}

func TestSharedJWTKeyIsTheExactContentOfThePrivateFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	err := os.WriteFile(file, []byte("key\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	const spec = "jwt,sign-method=HS256,"
	for _, options := range []string{"pub-key=FILE", "priv-key=FILE,priv-key=FILE", "priv-key=FILE,pub-key=FILE.missing"} {
		_, err := ParseTokens(spec + strings.ReplaceAll(options, "FILE", file))
		if err == nil {
			t.Errorf("%s is accepted", options)
		}
	}
	j, err := ParseTokens(spec + "priv-key=" + file)
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{"key\n": true, "key": false, "another key": false} {
		signer := &JWT{method: j.method, signs: []byte(key), ttl: time.Hour}
		token, err := signer.sign("alice", 1, false)
		_, valid := j.verify(token, time.Now())
		if err != nil || valid != want {
			t.Errorf("the key %q: got valid=%t, %v", key, valid, err)
		}
	}
}

func TestJWTExpiresAfterItsTTL(t *testing.T) {
	private, _ := keyPair(t)
	for option, ttl := range map[string]time.Duration{"": 5 * time.Minute, ",ttl=1m": time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			j, err := ParseTokens("jwt,sign-method=ES256," + private + option)
			if err != nil {
				t.Fatal(err)
			}
			token, err := j.sign("alice", 1, false)
			_, before := j.verify(token, time.Now().Add(ttl-time.Second))
			_, after := j.verify(token, time.Now().Add(ttl))
			if err != nil || !before || after {
				t.Errorf("valid before %v: %t, and afterwards: %t; %v", ttl, before, after, err)
			}
		})
	}
}

func TestLoginFailsWithoutASigningKey(t *testing.T) {
	inShop(t, func(s *shop) {
		s.expect("add", errorOf(s.g.UserAdd(s.named("root"), &pb.AuthUserAddRequest{Name: "carol", Password: "p"})), nil)
		s.g.JWT = &JWT{method: jwt.SigningMethodES256}
		response, err := s.g.Authenticate(s.as(""), &pb.AuthenticateRequest{Name: "carol", Password: "p"})
		if err == nil {
			s.t.Errorf("got %v", response)
		}
	})
}

// A caller with the revision 0 is a daemon, and passes every check.
func TestRefusedTokenNamesNoDaemon(t *testing.T) {
	inShop(t, func(s *shop) {
		caller, err := s.g.verifyByLatest(s.t.Context(), "invalid")
		if !errors.Is(err, errToken) || caller != auth.Anonymous {
			s.t.Errorf("got %v, %v", caller, err)
		}
	})
}

func TestLockFailsWithoutACopy(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	pass, err := New(Config{}, Deps{}).Pass(ctx)
	if err == nil {
		t.Errorf("got %v", pass)
	}
}

func TestChangeSucceedsIfTheReloadFails(t *testing.T) {
	inShop(t, func(s *shop) {
		s.g.Log = slog.New(slog.DiscardHandler)
		s.cutOff.Store(true)
		s.expect("add", errorOf(s.g.RoleAdd(s.named("root"), &pb.AuthRoleAddRequest{Name: "new"})), nil)
	})
}

func TestAnonymousCallWaitsForASlowQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMembers(false)
		m.roundTrip = roundMax * 3 / 4
		g := m.gateway(t)
		<-g.first
		time.Sleep(termMax) // synctest's clock
		m.now.Store(newMembers(true).first)
		err := g.Admin(t.Context())
		if !errors.Is(err, errAnonymous) {
			t.Errorf("got %v", err)
		}
	})
}

func TestReadOfUsersRaisesTheRevisionAndTheTerm(t *testing.T) {
	m := newMembers(true)
	m.roundTrip = 0
	edge := rpc.New(rpc.Config{Directory: m, RequestTimeout: time.Minute})
	_, err := New(Config{}, Deps{Edge: edge, Index: m, Reader: history{m, 9}}).current(t.Context())
	header := edge.Header(edge.Floor.Revision(), 0)
	if err != nil || header.Revision != 9 || header.RaftTerm != 1 {
		t.Errorf("got %v, %v", header, err)
	}
}
