package authn

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/store"
)

var (
	errDenied    = rpctypes.ErrGRPCPermissionDenied
	errAnonymous = rpctypes.ErrGRPCUserEmpty
	errToken     = rpctypes.ErrGRPCInvalidAuthToken
)

// shop is a cluster with one gateway. bob may read the prefix r, write the prefix w, and do both with the prefix b.
type shop struct {
	*members
	t *testing.T
	g *Guard
	// attached has the keys of lease 7. leaseErr fails its read.
	attached string
	leaseErr error
}

func inShop(t *testing.T, test func(*shop)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shop{members: newMembers(true), t: t}
		s.first.Revision = 5
		s.first.Users["bob"] = &auth.User{User: &authpb.User{Name: []byte("bob"), Roles: []string{"shop"}}}
		s.first.Roles["bank"] = &authpb.Role{Name: []byte("bank")}
		s.first.Roles["shop"] = &authpb.Role{Name: []byte("shop"), KeyPermission: []*authpb.Permission{
			{PermType: authpb.Permission_READ, Key: []byte("r"), RangeEnd: []byte("s")},
			{PermType: authpb.Permission_WRITE, Key: []byte("w"), RangeEnd: []byte("x")},
			{PermType: authpb.Permission_READWRITE, Key: []byte("b"), RangeEnd: []byte("c")},
		}}
		s.g = s.gatewayAt(t, s, s)
		<-s.g.first
		s.g.Config = Config{TokenTTL: time.Minute, BcryptCost: bcrypt.MinCost}
		s.g.Stores = &tokenStores{}
		s.g.Session = s
		s.g.Edge.Floor.Raise(20, 1)
		test(s)
	})
}

// Read lists the keys of the lease only if the floor makes the store catch up with the gateway.
func (s *shop) Read(ctx context.Context, r *storepb.ReadRequest, floor store.Floor) (store.Result, error) {
	if r.Kind != storepb.ReadRequest_LEASE {
		return s.members.Read(ctx, r, floor)
	}
	var request pb.LeaseTimeToLiveRequest
	var response pb.LeaseTimeToLiveResponse
	s.expect("decoding", proto.Unmarshal(r.Body, &request), nil)
	if request.ID == 7 && request.Keys && floor.Revision == 20 && s.leaseErr == nil {
		response.Keys = bytes.Fields([]byte(s.attached))
	}
	body, err := proto.Marshal(&response)
	return store.Result{ReadResult: &storepb.ReadResult{Body: body}}, cmp.Or(err, s.leaseErr)
}

// Propose checks the caller as a store does.
func (s *shop) Propose(ctx context.Context, kind logpb.Command_Kind, body []byte) (*storepb.Outcome, error) {
	if bytes.Contains(body, []byte("plaintext")) {
		s.t.Error("the log has a password")
	}
	err := s.now.Load().Admin(auth.CallerOf(ctx, auth.Anonymous))
	if err != nil {
		return nil, err
	}
	return s.members.Propose(ctx, kind, body)
}

// changeUnseen applies a change of which the gateway is not notified.
func (s *shop) changeUnseen(text string) {
	var r pb.InternalRaftRequest
	s.expect(text, prototext.Unmarshal([]byte(text), &r), nil)
	changed, err := s.now.Load().Change(&r, []byte("another secret"))
	s.expect(text, err, nil)
	s.now.Store(changed.State)
}

func carrying(ctx context.Context, token string) context.Context {
	return metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.TokenFieldNameGRPC, token))
}

// as returns the context of a call with a user's token. The token of an unknown user is invalid, and "" sends none.
func (s *shop) as(user string) context.Context {
	if user == "" {
		return s.t.Context()
	}
	return carrying(s.t.Context(), sign(s.first.Secret, &auth.User{User: &authpb.User{Name: []byte(user)}}, time.Now().Add(time.Hour), 0))
}

// named returns a context whose caller has been authenticated.
func (s *shop) named(user string) context.Context {
	if user == "" {
		return s.t.Context()
	}
	return auth.WithCaller(s.t.Context(), auth.Caller{User: user, Revision: auth.AnyRevision})
}

func (s *shop) expect(what string, got, want error) {
	s.t.Helper()
	if !errors.Is(got, want) {
		s.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestEachMethodAdmitsOnlyItsCallers(t *testing.T) {
	// The handlers of these methods check the caller, or serve everybody.
	unchecked := strings.Fields(`Range RangeStream Put DeleteRange Txn Watch LeaseKeepAlive MemberAdd Authenticate
		Lock Unlock Campaign Proclaim Leader Observe Resign Check List`)
	forUsers := strings.Fields("LeaseGrant LeaseRevoke LeaseTimeToLive LeaseLeases MemberList Alarm Status")
	inShop(t, func(s *shop) {
		s.g.LastStoreFenced = func(context.Context) bool { return true } // it matters only without a copy
		for _, method := range append(auth.Names(levels), "/new.Service/Method") {
			want := map[string]error{"root": nil, "bob": errDenied, "": errAnonymous, "stranger": errToken}
			switch {
			case slices.Contains(unchecked, path.Base(method)):
				s.expect(method, errorOf(s.g.CheckCaller(s.as("stranger"), method)), nil)
				continue
			case slices.Contains(forUsers, path.Base(method)):
				want["bob"] = nil
			case path.Dir(method) == "/etcdserverpb.Auth":
				want = map[string]error{"bob": nil, "": nil, "stranger": errToken}
			}
			for user, refusal := range want {
				ctx, err := s.g.CheckCaller(s.as(user), method)
				s.expect(method+" by "+user, err, refusal)
				caller := auth.CallerOf(ctx, auth.Anonymous)
				if err == nil && (caller.User != user || caller.Revision == 0) {
					s.t.Errorf("%s by %q runs as %v", method, user, caller)
				}
			}
		}
	})
}

func TestGatewayWithoutACopyReportsOnlyAFencedStore(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, fenced := range []bool{false, true} {
		g := New(Config{}, Deps{Edge: rpc.New(rpc.Config{Directory: &members{}}), LastStoreFenced: func(context.Context) bool { return fenced }})
		for method := range levels {
			_, err := g.CheckCaller(ctx, method)
			if (err == nil) != (fenced && (path.Base(method) == "Alarm" || path.Base(method) == "Status")) {
				t.Errorf("%s with fenced=%t: %v", method, fenced, err)
			}
		}
		known, _ := g.MayRead(ctx, 0, nil, nil)
		if known || g.Lease(ctx, 7, true) == nil || g.Watch(ctx, nil, nil) == nil || errorOf(g.PresumeCaller(ctx)) == nil || g.MayReopen(ctx) {
			t.Error("a check passes without users and roles")
		}
	}
}

func TestLeaseNeedsThePermissionForAllItsKeys(t *testing.T) {
	inShop(t, func(s *shop) {
		for _, c := range []struct {
			user, keys         string
			store, read, write error
		}{
			{user: "root", keys: "a"},
			{user: "bob"},
			{user: "bob", keys: "b1 b2"},
			{user: "bob", keys: "b r", write: errDenied},
			{user: "bob", keys: "b w", read: errDenied},
			{user: "bob", keys: "a b", read: errDenied, write: errDenied},
			{user: "bob", keys: strings.Repeat("b ", 2000) + "c b", read: errDenied, write: errDenied},
			{user: "", read: errAnonymous, write: errAnonymous},
			{user: "stranger", read: errToken, write: errToken},
			{user: "bob", store: rpctypes.ErrGRPCLeaseNotFound},
			{user: "bob", store: context.DeadlineExceeded, read: rpctypes.ErrGRPCTimeout, write: rpctypes.ErrGRPCTimeout},
		} {
			s.attached = c.keys
			s.leaseErr = c.store
			s.expect(c.user+" reads "+c.keys, s.g.Lease(s.as(c.user), 7, false), c.read)
			s.expect(c.user+" renews "+c.keys, s.g.Lease(s.as(c.user), 7, true), c.write)
		}
	})
}

func TestWatchesAndCachedReadsNeedThePermissionForTheirRange(t *testing.T) {
	inShop(t, func(s *shop) {
		for _, c := range []struct {
			user, key, end string
			want           error
		}{
			{"root", "a", "\x00", nil}, {"bob", "r", "", nil}, {"bob", "r", "s", nil},
			{"bob", "w", "", errDenied}, {"bob", "r", "t", errDenied}, {"bob", "r", "\x00", errDenied}, {"", "r", "", errAnonymous},
		} {
			key := []byte(c.key)
			end := []byte(c.end)
			s.expect(fmt.Sprint("watch ", c), s.g.Watch(s.as(c.user), key, end), c.want)
			known, err := s.g.MayRead(s.named(c.user), 0, key, end)
			s.expect(fmt.Sprint("read ", c), err, c.want)
			knownLater, _ := s.g.MayRead(s.named(c.user), 1, key, end)
			if !known || knownLater {
				s.t.Errorf("a copy of version 0 decides for version 0: %t, and for version 1: %t", known, knownLater)
			}
		}
	})
}

func TestUsersSeeOnlyTheirOwnAccount(t *testing.T) {
	inShop(t, func(s *shop) {
		for _, c := range []struct {
			change, user string
			bob, others  error
		}{
			{"", "alice", nil, nil}, {"", "bob", nil, errDenied}, {"", "", errAnonymous, errAnonymous},
			{`auth_user_revoke_role {name: "alice" role: "root"}`, "alice", errDenied, errDenied},
			{`auth_user_delete {name: "bob"}`, "bob", rpctypes.ErrGRPCUserNotFound, rpctypes.ErrGRPCUserNotFound},
		} {
			if c.change != "" {
				s.changeUnseen(c.change)
			}
			ctx := s.named(c.user)
			s.expect(c.user+" gets bob", errorOf(s.g.UserGet(ctx, &pb.AuthUserGetRequest{Name: "bob"})), c.bob)
			s.expect(c.user+" gets shop", errorOf(s.g.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "shop"})), c.bob)
			s.expect(c.user+" gets root", errorOf(s.g.UserGet(ctx, &pb.AuthUserGetRequest{Name: "root"})), c.others)
			s.expect(c.user+" gets bank", errorOf(s.g.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "bank"})), c.others)
			s.expect(c.user+" lists users", errorOf(s.g.UserList(ctx, nil)), c.others)
			s.expect(c.user+" lists roles", errorOf(s.g.RoleList(ctx, nil)), c.others)
			s.expect(c.user+" adds a role", errorOf(s.g.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "new"})), c.others)
		}
	})
}

func TestLoginNeedsTheLatestPassword(t *testing.T) {
	inShop(t, func(s *shop) {
		root := s.named("root")
		failed := rpctypes.ErrGRPCAuthFailed
		login := func(user, password string, want error) {
			s.t.Helper()
			response, err := s.g.Authenticate(s.as(user), &pb.AuthenticateRequest{Name: user, Password: password})
			s.expect(user+":"+password, err, want)
			caller, _ := s.g.verify(s.t.Context(), s.now.Load(), response.GetToken())
			if (caller.User == user) != (want == nil) {
				s.t.Errorf("%s:%s gets a token of %v", user, password, caller)
			}
		}
		s.expect("add", errorOf(s.g.UserAdd(root, &pb.AuthUserAddRequest{Name: "carol", Password: "plaintext1"})), nil)
		login("carol", "plaintext1", nil)
		login("carol", "plaintext", failed)
		login("carol", "", failed)
		login("stranger", "plaintext1", failed)
		login("bob", "", failed) // bob has a valid token, and an empty hash
		s.expect("change", errorOf(s.g.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "carol", Password: "plaintext2"})), nil)
		login("carol", "plaintext1", failed)
		login("carol", "plaintext2", nil)
		s.changeUnseen(`auth_user_change_password {name: "carol"}`)
		login("carol", "plaintext2", failed)
		s.expect("change to no hash", errorOf(s.g.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "carol"})), nil)
		login("carol", "", failed)
		s.changeUnseen(`auth_user_add {name: "robot" options {no_password: true}}`)
		login("robot", "", status.Error(codes.Unknown, auth.ErrNoPassword.Error()))
		s.changeUnseen(`auth_disable {}`)
		login("carol", "", rpctypes.ErrGRPCAuthNotEnabled)
	})
}

func TestEnablingAuthDrawsANewSecret(t *testing.T) {
	inShop(t, func(s *shop) {
		for range 2 {
			before := s.now.Load().Secret
			s.changeUnseen(`auth_disable {}`)
			s.expect("enable", errorOf(s.g.AuthEnable(s.as(""), &pb.AuthEnableRequest{})), nil)
			secret := s.now.Load().Secret
			if len(secret) < 32 || bytes.Equal(secret, before) {
				s.t.Errorf("the secret %x follows %x", secret, before)
			}
		}
	})
}

func TestSignatureCoversTheWholeToken(t *testing.T) {
	inShop(t, func(s *shop) {
		parts := func(user string, lifetime time.Duration) []string {
			return strings.Split(sign(s.first.Secret, s.first.Users[user], time.Now().Add(lifetime), 0), ".")
		}
		bob := parts("bob", time.Hour)
		for _, token := range []string{
			parts("root", time.Hour)[0] + "." + bob[1], parts("bob", 2*time.Hour)[0] + "." + bob[1], bob[0] + ".", bob[0] + "." + bob[1][:24],
		} {
			s.expect(token, s.g.Watch(carrying(s.t.Context(), token), []byte("b"), nil), errToken)
		}
		keyless := &auth.State{Users: s.first.Users}
		_, valid := parseSigned(keyless, nil, sign(keyless.Secret, keyless.Users["bob"], time.Now(), 0))
		if valid {
			s.t.Error("a token is valid without a secret")
		}
	})
}

// A caller with the revision 0 would pass every check, because that is the revision of the daemons.
func TestJWTNeedsItsMethodAUserAndTheCurrentRevision(t *testing.T) {
	inShop(t, func(s *shop) {
		key := []byte("key")
		method := jwt.SigningMethodHS256
		s.g.JWT = &JWT{method: method, signs: key, knows: key, ttl: time.Minute, Withdrawn: func() bool { return false }}
		check := func(token string, want error) {
			s.t.Helper()
			ctx := carrying(s.t.Context(), token)
			s.expect("watch with "+token, s.g.Watch(ctx, []byte("a"), nil), want)
			s.expect("write with "+token, s.write(ctx, s.g), want)
			pass, err := s.g.Pass(ctx)
			s.expect("lock with "+token, cmp.Or(err, s.write(metadata.NewIncomingContext(ctx, pass), s.g)), want)
		}
		for _, c := range []struct {
			method jwt.SigningMethod
			claims jwt.MapClaims
		}{
			{jwt.SigningMethodHS512, jwt.MapClaims{"username": "root", "revision": 5}},
			{method, jwt.MapClaims{"username": "root", "revision": 5, "exp": time.Now().Unix() - 1}},
			{method, jwt.MapClaims{"username": "bob", "revision": 0}},
			{method, jwt.MapClaims{"username": "bob", "revision": 0.5}},
			{method, jwt.MapClaims{"username": "bob"}},
			{method, jwt.MapClaims{"username": "", "revision": 5}},
		} {
			token, err := jwt.NewWithClaims(c.method, c.claims).SignedString(key)
			s.expect("signing", err, nil)
			check(token, errToken)
		}
		token, err := s.g.token(s.t.Context(), s.first, s.first.Users["root"])
		s.expect("login", err, nil)
		check(token, nil)
		s.expect("change", errorOf(s.g.RoleAdd(s.named("root"), &pb.AuthRoleAddRequest{Name: "new"})), nil)
		check(token, rpctypes.ErrGRPCAuthOldRevision)
	})
}

// certified returns the context of a call on a connection in memory, whose client has a certificate with a name.
func (s *shop) certified(name string, policy tls.ClientAuthType) context.Context {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{"localhost"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	s.expect("signing", err, nil)
	cert, err := x509.ParseCertificate(der)
	s.expect("parsing", err, nil)
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		RootCAs:      pool, ClientCAs: pool, ClientAuth: policy, ServerName: "localhost", SessionTicketsDisabled: true,
	}
	server, client := net.Pipe()
	defer client.Close()
	go func() { _ = tls.Client(client, config).HandshakeContext(s.t.Context()) }() // the server reports a failure
	_, info, err := listener.Credentials(new(atomic.Int64), 0).ServerHandshake(tls.Server(server, config))
	s.expect("handshake", err, nil)
	return peer.NewContext(s.t.Context(), &peer.Peer{AuthInfo: info})
}

func TestOnlyAVerifiedCertificateOfTheClientNamesAUser(t *testing.T) {
	inShop(t, func(s *shop) {
		root := s.certified("root", tls.RequireAndVerifyClientCert)
		s.expect("without --client-cert-auth", s.g.Admin(root), errAnonymous)
		s.g.CertNames = true
		bobsToken, _ := tokenOf(s.as("bob"))
		check := func(name string, ctx context.Context, want error) {
			s.expect(name+" watches", s.g.Watch(ctx, []byte("a"), nil), want)
			s.expect(name+" writes", s.write(ctx, s.g), want)
			pass, err := s.g.Pass(ctx)
			s.expect(name+" locks", cmp.Or(err, s.write(metadata.NewIncomingContext(s.t.Context(), pass), s.g)), want)
		}
		check("root", root, nil)
		check("bob", s.certified("bob", tls.RequireAndVerifyClientCert), errDenied)
		check("a stranger", s.certified("stranger", tls.RequireAndVerifyClientCert), errDenied)
		check("an unverified root", s.certified("root", tls.RequireAnyClientCert), errAnonymous)
		check("a client without TLS", s.as(""), errAnonymous)
		check("a proxy", metadata.NewIncomingContext(root, metadata.Pairs("grpcgateway-accept", "*/*")), errAnonymous)
		check("bob's token", carrying(root, bobsToken), errDenied)
		check("an invalid token", carrying(root, "invalid"), errToken)
	})
}

func TestLimitsOfNamesAndPasswords(t *testing.T) {
	inShop(t, func(s *shop) {
		root := s.named("root")
		long := strings.Repeat("x", auth.NameBytesMax)
		for name, want := range map[string]error{long: nil, long + "x": errNameTooLong} {
			s.expect("user", errorOf(s.g.UserAdd(root, &pb.AuthUserAddRequest{Name: name})), want)
			s.expect("role", errorOf(s.g.RoleAdd(root, &pb.AuthRoleAddRequest{Name: name})), want)
		}
		s.expect("add", errorOf(s.g.UserAdd(root, &pb.AuthUserAddRequest{Name: "x", Password: long})), bcrypt.ErrPasswordTooLong)
		_, err := s.g.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "bob", Password: long})
		s.expect("change", err, bcrypt.ErrPasswordTooLong)
		s.expect("no user", errorOf(s.g.UserGet(root, &pb.AuthUserGetRequest{Name: "x"})), rpctypes.ErrGRPCUserNotFound)
		s.expect("no role", errorOf(s.g.RoleGet(root, &pb.AuthRoleGetRequest{Role: "x"})), rpctypes.ErrGRPCRoleNotFound)
	})
}

func TestRoleRootShowsAllPermissions(t *testing.T) {
	inShop(t, func(s *shop) {
		s.changeUnseen(`auth_role_add {name: "root"}`)
		got, err := s.g.RoleGet(s.named("root"), &pb.AuthRoleGetRequest{Role: auth.Root})
		if !slices.Equal(got.GetPerm(), []*authpb.Permission{rootPermission}) {
			s.t.Errorf("got %v, %v", got, err)
		}
	})
}
