package authn

import (
	"context"
	"crypto/tls"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/store"
)

// callsOfTheGateway are checks that no store repeats.
var callsOfTheGateway = map[string]func(*Guard, context.Context) error{
	"snapshot":   admitted(pb.Maintenance_Snapshot_FullMethodName),
	"removal":    admitted(pb.Cluster_MemberRemove_FullMethodName),
	"lease keys": admitted(pb.Lease_LeaseTimeToLive_FullMethodName),
	"addition":   (*Guard).Admin,
	"watch":      func(g *Guard, ctx context.Context) error { return g.Watch(ctx, []byte("a"), nil) },
}

func TestAnonymousCallsEndWhenAuthIsEnabled(t *testing.T) {
	for name, call := range callsOfTheGateway {
		synctest.Test(t, func(t *testing.T) {
			g, _ := staleGateway(t)
			err := call(g, t.Context())
			if !errors.Is(err, errAnonymous) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// Auth may be enabled again before the request is applied.
func TestNoClientBecomesADaemonWhileAuthIsDisabled(t *testing.T) {
	inShop(t, func(s *shop) {
		s.changeUnseen(`auth_disable {}`)
		ctx, err := s.g.ConfirmCaller(s.as("stranger"))
		if err != nil || auth.CallerOf(ctx, auth.Anonymous) != auth.Anonymous {
			s.t.Errorf("the caller is %v; %v", auth.CallerOf(ctx, auth.Anonymous), err)
		}
		s.expect("keep-alive", s.g.Lease(s.as(""), 7, true), nil)
		s.changeUnseen(`auth_enable {}`)
		time.Sleep(termOff) // synctest's clock
		s.expect("an old token", s.write(s.as("root"), s.g), errToken)
	})
}

func TestWhichCallsNeedAQuorum(t *testing.T) {
	inShop(t, func(s *shop) {
		s.cutOff.Store(true)
		time.Sleep(termOn) // synctest's clock
		root := s.as("root")
		timeout := rpctypes.ErrGRPCTimeout
		for name, want := range map[string]error{"snapshot": nil, "watch": nil, "removal": timeout, "addition": timeout, "lease keys": timeout} {
			s.expect(name, callsOfTheGateway[name](s.g, root), want)
		}
		s.expect("login", errorOf(s.g.Authenticate(root, &pb.AuthenticateRequest{Name: "root"})), timeout)
		s.expect("users", errorOf(s.g.UserList(root, nil)), timeout)
		s.expect("status", errorOf(s.g.AuthStatus(root, nil)), timeout)
		s.expect("confirmation", errorOf(s.g.ConfirmCaller(root)), timeout)
		s.changeUnseen(`auth_user_revoke_role {name: "alice" role: "root"}`)
		s.expect("a revocation that a store knows", callsOfTheGateway["snapshot"](s.g, s.as("alice")), errDenied)
	})
}

func TestKeepAliveNeedsAConfirmedCopyAfterTheTerm(t *testing.T) {
	for _, roundInFlight := range []bool{false, true} {
		inShop(t, func(s *shop) {
			s.attached = "b"
			s.changeUnseen(`auth_user_revoke_role {name: "bob" role: "shop"}`)
			time.Sleep(termOn - s.roundTrip) // synctest's clock: the term has begun with the round
			if roundInFlight {
				s.g.want()
				synctest.Wait()
			}
			s.expect("keep-alive", s.g.Lease(s.as("bob"), 7, true), errDenied)
		})
	}
}

func TestChangeFeedUpdatesTheCopy(t *testing.T) {
	New(Config{}, Deps{}).Heard(1, logid.ID{}) // the feed may precede the first copy
	inShop(t, func(s *shop) {
		s.changeUnseen(`auth_user_delete {name: "bob"}`)
		s.cutOff.Store(true)
		s.g.Heard(1, logid.ID{})
		synctest.Wait()
		s.expect("cached read", errorOf(s.g.MayRead(s.named("bob"), 0, []byte("b"), nil)), errDenied)
	})
}

// restorable is a cluster whose store omits the users and roles if the gateway has their version.
type restorable struct {
	*members
	epoch logid.Epoch
}

func (r *restorable) View() cluster.View { return cluster.View{Epoch: r.epoch} }

func (r *restorable) Read(_ context.Context, read *storepb.ReadRequest, _ store.Floor) (store.Result, error) {
	has, err := auth.Decode(read.Body)
	result := store.Result{ReadResult: &storepb.ReadResult{}}
	if err == nil && (has.Revision == 0 || has.Version != r.first.Version) {
		result.Body = r.first.Encode()
	}
	return result, err
}

// A restore uses versions again.
func TestCopyFollowsARestore(t *testing.T) {
	for _, restoredVersion := range []uint64{0, 3} {
		c := &restorable{members: newMembers(true), epoch: 1}
		c.first.Version = 3
		g := New(Config{}, Deps{Edge: rpc.New(rpc.Config{Directory: c}), Reader: c})
		old, err := g.refresh(t.Context(), store.Floor{})
		c.epoch = 2
		c.first.Version = restoredVersion
		c.first.Secret = auth.NewKey(2)
		restored, _ := g.refresh(t.Context(), store.Floor{})
		unchanged, _ := g.refresh(t.Context(), store.Floor{})
		if err != nil || restored == old || unchanged != restored || g.keep(old, 1, 1) != restored {
			t.Fatalf("the gateway does not keep the restored users of version %d; %v", restoredVersion, err)
		}
		ctx, err := g.PresumeCaller(c.alice(t))
		caller := auth.CallerOf(ctx, auth.Anonymous)
		if err != nil || caller != (auth.Caller{User: "alice", Revision: 1, Epoch: 2}) {
			t.Errorf("the caller is %v; %v", caller, err)
		}
	}
}

func TestTokenThatReplacesAJWTIsNotExtended(t *testing.T) {
	inShop(t, func(s *shop) {
		s.g.JWT = &JWT{membersSign: true, ttl: time.Minute}
		token, err := s.g.token(s.t.Context(), s.first, s.first.Users["root"])
		s.expect("login", err, nil)
		ctx := metadata.NewIncomingContext(s.t.Context(), metadata.Pairs(rpctypes.TokenFieldNameSwagger, "Bearer "+token))
		for _, want := range []error{nil, errToken} {
			time.Sleep(40 * time.Second) // synctest's clock
			s.expect("call", s.g.Admin(ctx), want)
		}
	})
}

func TestAnonymousCallsBeginWhenAuthIsDisabled(t *testing.T) {
	inShop(t, func(s *shop) {
		grant := admitted(pb.Lease_LeaseGrant_FullMethodName)
		anonymous := s.as("")
		s.expect("disable", errorOf(s.gateway(s.t).AuthDisable(anonymous, &pb.AuthDisableRequest{})), nil)
		s.expect("grant", grant(s.g, anonymous), nil)
		s.cutOff.Store(true)
		time.Sleep(termOff) // synctest's clock
		for name, call := range callsOfTheGateway {
			s.expect(name+" with a leftover token and no quorum", call(s.g, s.as("stranger")), nil)
		}
		s.g.CertNames = true
		s.expect("lock", errorOf(s.g.Pass(s.certified("stranger", tls.RequireAndVerifyClientCert))), nil)
	})
	inShop(t, func(s *shop) {
		s.changeUnseen(`auth_disable {}`)
		s.expect("an unknown token reloads the copy", errorOf(s.g.CheckCaller(s.as("stranger"), pb.Lease_LeaseGrant_FullMethodName)), nil)
	})
}

// severalStores responds with the expiries of each store in turn.
type severalStores []*storepb.TokenExpiries

func (s severalStores) Exchange(context.Context, *storepb.TokenExpiries) <-chan *storepb.TokenExpiries {
	responses := make(chan *storepb.TokenExpiries, len(s))
	for _, r := range s {
		responses <- r
	}
	close(responses)
	return responses
}

func TestOneStoreSufficesToExtendAToken(t *testing.T) {
	inShop(t, func(s *shop) {
		s.g.Stores = severalStores{{}, {Tokens: []*storepb.TokenExpiries_Token{{}}}, {Tokens: []*storepb.TokenExpiries_Token{{Remaining: 9}}}}
		token := sign(s.first.Secret, s.first.Users["root"], time.Now().Add(-time.Hour), 0)
		s.expect("call", s.g.Admin(carrying(s.t.Context(), token)), nil)
	})
}
