package authn

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
)

const (
	newPassword = `auth_user_change_password {name: "bob"}`
	deleteBob   = `auth_user_delete {name: "bob"}`
	addBob      = `auth_user_add {name: "bob"}; auth_user_grant_role {user: "bob" role: "shop"}`
	revokeShop  = `auth_user_revoke_role {name: "bob" role: "shop"}`
	otherChange = `auth_role_add {name: "other"}`
	disableAuth = `auth_disable {}`
	enableAuth  = `auth_enable {}`
)

// change applies changes that semicolons separate, and lets the gateway load them together.
func (s *shop) change(changes ...string) {
	for text := range strings.SplitSeq(strings.Join(changes, ";"), ";") {
		s.changeUnseen(text)
	}
	s.expect("loading", errorOf(s.g.current(s.t.Context())), nil)
}

func (s *shop) useJWTs() {
	private, _ := keyPair(s.t)
	var err error
	s.g.JWT, err = ParseTokens("jwt,sign-method=ES256,ttl=5m," + private)
	s.expect("parsing", err, nil)
}

// loggedIn returns the context of a call with a new token of bob.
func (s *shop) loggedIn() context.Context {
	if s.g.JWT == nil {
		return s.as("bob")
	}
	token, err := s.g.JWT.sign("bob", s.now.Load().Revision, true)
	s.expect("signing", err, nil)
	return carrying(s.t.Context(), token)
}

func (s *shop) open(ctx context.Context) context.Context {
	stream, err := s.g.CheckCaller(ctx, pb.Watch_Watch_FullMethodName)
	s.expect("opening", err, nil)
	return stream
}

func fromClientv3(ctx context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	return metadata.NewIncomingContext(ctx, metadata.Join(md, metadata.Pairs(rpctypes.MetadataClientAPIVersionKey, "3.7")))
}

func (s *shop) mayWatch(ctx context.Context) error   { return s.g.Watch(ctx, []byte("r"), nil) }
func (s *shop) mayReceive(ctx context.Context) error { return s.g.Recheck(ctx, []byte("r"), nil) }

func TestOpenStreamFollowsEachWithdrawal(t *testing.T) {
	for _, c := range []struct {
		changes            []string
		token, certificate error
	}{
		{[]string{otherChange}, nil, nil},
		{[]string{disableAuth}, nil, nil},
		{[]string{newPassword}, rpc.ErrLogInAgain, nil},
		{[]string{revokeShop}, errDenied, errDenied},
		{[]string{deleteBob}, errDenied, errDenied},
		{[]string{newPassword, revokeShop}, errDenied, errDenied},
		{[]string{deleteBob, addBob}, rpc.ErrLogInAgain, nil},
		{[]string{disableAuth, enableAuth}, rpc.ErrLogInAgain, nil},
	} {
		inShop(t, func(s *shop) {
			s.g.CertNames = true
			want := map[context.Context]error{s.open(s.loggedIn()): c.token}
			s.useJWTs()
			want[s.open(s.loggedIn())] = c.token
			want[s.open(s.certified("bob", tls.RequireAndVerifyClientCert))] = c.certificate
			time.Sleep(time.Hour * 2) // all tokens expire
			for _, change := range c.changes {
				s.change(change)
			}
			for stream, verdict := range want {
				s.expect(strings.Join(c.changes, ";"), s.mayReceive(stream), verdict)
			}
		})
	}
}

func TestJWTIsWithdrawnWithItsKeyOrIfItIsTheOnlyCredential(t *testing.T) {
	for name, withdraw := range map[string]func(*shop){
		"expiry":      func(*shop) { time.Sleep(5 * time.Minute) },
		"a change":    func(s *shop) { s.change(otherChange) },
		"another key": func(s *shop) { s.g.JWT.Withdrawn = func() bool { return true } },
	} {
		inShop(t, func(s *shop) {
			s.useJWTs()
			s.change(deleteBob, strings.Replace(addBob, "}", " options {no_password: true}}", 1))
			stream := s.open(s.loggedIn())
			period := s.g.JWTPeriod()
			s.expect("before "+name, s.mayReceive(stream), nil)
			withdraw(s)
			s.expect(name, s.mayReceive(stream), rpc.ErrLogInAgain)
			time.Sleep(time.Second)
			if s.g.JWTPeriod() == period {
				s.t.Error("the hub would not judge the stream again")
			}
		})
	}
}

func TestClientv3LogsInAfterAuthIsEnabled(t *testing.T) {
	inShop(t, func(s *shop) {
		s.change(disableAuth)
		anonymous := s.t.Context()
		raw := s.open(anonymous)
		before := s.open(fromClientv3(anonymous))
		s.change(enableAuth)
		during := s.open(fromClientv3(anonymous))
		time.Sleep(termOff)
		after := s.open(fromClientv3(anonymous))
		for stream, want := range map[context.Context]error{raw: errAnonymous, before: rpc.ErrLogInAgain, during: rpc.ErrLogInAgain, after: errAnonymous} {
			s.expect("a new watcher", s.mayWatch(stream), want)
			s.expect("an event", s.mayReceive(stream), want)
		}
	})
}

func TestClientv3CreatesWatchersAfterItsJWTIsOutdated(t *testing.T) {
	inShop(t, func(s *shop) {
		s.useJWTs()
		login := fromClientv3(s.loggedIn())
		raw := s.open(s.loggedIn())
		before := s.open(login)
		s.change(otherChange)
		s.expect("another client", s.mayWatch(raw), rpctypes.ErrGRPCAuthOldRevision)
		s.expect("a stream from before the change", s.mayWatch(before), nil)
		s.expect("a login just before the change", s.mayWatch(s.open(login)), rpc.ErrLogInAgain)
		time.Sleep(2 * loginWithin)
		late := s.open(login)
		s.expect("an old login", s.mayWatch(late), rpctypes.ErrGRPCAuthOldRevision)
		s.expect("an event for an old login", s.mayReceive(late), errToken)
	})
}

func TestExpiredTokenReceivesNothingOnANewStream(t *testing.T) {
	inShop(t, func(s *shop) {
		login := fromClientv3(s.loggedIn())
		time.Sleep(2 * time.Hour)
		s.expect("an event", s.mayReceive(s.open(login)), errToken)
	})
}

func TestWaitingLockKeepsTheUserOfItsCertificate(t *testing.T) {
	inShop(t, func(s *shop) {
		s.g.CertNames = true
		s.change(disableAuth)
		pass, err := s.g.Pass(s.certified("bob", tls.RequireAndVerifyClientCert))
		s.expect("pass", err, nil)
		stream := s.open(metadata.NewIncomingContext(s.t.Context(), pass))
		s.change(enableAuth, newPassword)
		s.expect("an event", s.mayReceive(stream), nil)
		for _, forged := range []string{"bob", pass.Get(certifiedKey)[0][:sha256.Size] + "alice"} {
			s.expect("another value", s.mayWatch(metadata.NewIncomingContext(s.t.Context(), metadata.Pairs(certifiedKey, forged))), errAnonymous)
		}
	})
}
