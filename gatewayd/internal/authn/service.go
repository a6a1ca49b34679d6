package authn

import (
	"context"
	"encoding/base64"
	"time"

	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd/internal/rpc"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

var errNameTooLong = status.Errorf(codes.InvalidArgument, "quartet: a user or role name must not exceed %d bytes", auth.NameBytesMax)

// change proposes a change of users or roles. It returns when no gateway trusts a copy that lacks the change.
func (g *Guard) change(ctx context.Context, r *etcdserverpb.InternalRaftRequest) (*etcdserverpb.ResponseHeader, error) {
	request, err := proto.Marshal(r)
	if err != nil {
		return nil, err
	}
	body := &logpb.AuthChange{Request: request}
	if r.AuthEnable != nil {
		body.Secret = auth.NewKey(uint64(g.Edge.Epoch()))
	}
	encoded, err := proto.Marshal(body)
	if err != nil {
		return nil, err
	}
	limited, cancel := g.Edge.Limit(ctx)
	defer cancel()
	outcome, err := g.Session.Propose(limited, logpb.Command_AUTH, encoded)
	if err != nil {
		return nil, rpc.WriteError(err)
	}
	applied := time.Now()
	s, err := g.current(limited)
	if err != nil {
		g.Log.Warn("reloading users and roles after a change failed; the change is applied, and the gateway will reload them later", "err", err)
	}
	header := g.Edge.Header(outcome.Revision, 0)
	if err == nil && !s.Enabled && r.AuthEnable == nil && r.AuthDisable == nil {
		return header, nil // no gateway checks callers yet
	}
	at := logid.ID{Epoch: g.Edge.Epoch(), Index: logid.Index(outcome.Index)}
	err = g.outwaitCopies(ctx, at, applied, defaultTerm(r.AuthEnable == nil))
	return reply(header, rpc.WriteError(err))
}

// hash is bcrypt at this gateway: no store, and no log, sees a password.
func (g *Guard) hash(ctx context.Context, password string) (hashed string, err error) {
	err = g.costly(ctx, func() error {
		b, err := bcrypt.GenerateFromPassword([]byte(password), g.BcryptCost)
		hashed = base64.StdEncoding.EncodeToString(b)
		return err
	})
	return hashed, err
}

// costly runs f, which computes a bcrypt hash. Only a few hashes run at a time, and callers wait in the order of arrival.
//
// Under overload, the oldest caller is about to time out, so its hash would be wasted. Such a caller gives up its turn if
// the other waiting callers can fill all slots, if it has waited for more than half of its time, and if the rest is shorter
// than two hashes. It then fails at its deadline, as at an overloaded etcd. clientv3 would repeat the call at once after an
// earlier timeout.
func (g *Guard) costly(ctx context.Context, f func() error) error {
	arrived := time.Now()
	g.hashQueue.Add(1)
	select {
	case g.hashing <- struct{}{}:
	case <-ctx.Done():
		g.hashQueue.Add(-1)
		return status.FromContextError(ctx.Err()).Err()
	}
	othersWait := g.hashQueue.Add(-1) >= int64(cap(g.hashing))
	began := time.Now()
	deadline, limited := ctx.Deadline()
	if othersWait && limited && deadline.Sub(began) < min(began.Sub(arrived), 2*time.Duration(g.hashTime.Load())) {
		<-g.hashing
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	defer func() {
		took := int64(time.Since(began))
		g.hashTime.Store(min(took, g.lastHash.Swap(took)))
		<-g.hashing
	}()
	return f()
}

// AuthEnable implements etcdserverpb.AuthServer, as do all that follow.
func (g *Guard) AuthEnable(ctx context.Context, r *etcdserverpb.AuthEnableRequest) (*etcdserverpb.AuthEnableResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthEnable: r})
	return reply(&etcdserverpb.AuthEnableResponse{Header: h}, err)
}

func (g *Guard) AuthDisable(ctx context.Context, r *etcdserverpb.AuthDisableRequest) (*etcdserverpb.AuthDisableResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthDisable: r})
	return reply(&etcdserverpb.AuthDisableResponse{Header: h}, err)
}

func (g *Guard) UserAdd(ctx context.Context, r *etcdserverpb.AuthUserAddRequest) (*etcdserverpb.AuthUserAddResponse, error) {
	if len(r.Name) > auth.NameBytesMax {
		return nil, errNameTooLong
	}
	if !r.GetOptions().GetNoPassword() {
		var err error
		if r.HashedPassword, err = g.hash(ctx, r.Password); err != nil {
			return nil, err
		}
	}
	r.Password = ""
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthUserAdd: r})
	return reply(&etcdserverpb.AuthUserAddResponse{Header: h}, err)
}

func (g *Guard) UserDelete(ctx context.Context, r *etcdserverpb.AuthUserDeleteRequest) (*etcdserverpb.AuthUserDeleteResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthUserDelete: r})
	return reply(&etcdserverpb.AuthUserDeleteResponse{Header: h}, err)
}

func (g *Guard) UserChangePassword(ctx context.Context, r *etcdserverpb.AuthUserChangePasswordRequest) (*etcdserverpb.AuthUserChangePasswordResponse, error) {
	if r.Password != "" {
		var err error
		if r.HashedPassword, err = g.hash(ctx, r.Password); err != nil {
			return nil, err
		}
		r.Password = ""
	}
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthUserChangePassword: r})
	return reply(&etcdserverpb.AuthUserChangePasswordResponse{Header: h}, err)
}

func (g *Guard) UserGrantRole(ctx context.Context, r *etcdserverpb.AuthUserGrantRoleRequest) (*etcdserverpb.AuthUserGrantRoleResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthUserGrantRole: r})
	return reply(&etcdserverpb.AuthUserGrantRoleResponse{Header: h}, err)
}

func (g *Guard) UserRevokeRole(ctx context.Context, r *etcdserverpb.AuthUserRevokeRoleRequest) (*etcdserverpb.AuthUserRevokeRoleResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthUserRevokeRole: r})
	return reply(&etcdserverpb.AuthUserRevokeRoleResponse{Header: h}, err)
}

func (g *Guard) RoleAdd(ctx context.Context, r *etcdserverpb.AuthRoleAddRequest) (*etcdserverpb.AuthRoleAddResponse, error) {
	if len(r.Name) > auth.NameBytesMax {
		return nil, errNameTooLong
	}
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthRoleAdd: r})
	return reply(&etcdserverpb.AuthRoleAddResponse{Header: h}, err)
}

func (g *Guard) RoleDelete(ctx context.Context, r *etcdserverpb.AuthRoleDeleteRequest) (*etcdserverpb.AuthRoleDeleteResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthRoleDelete: r})
	return reply(&etcdserverpb.AuthRoleDeleteResponse{Header: h}, err)
}

func (g *Guard) RoleGrantPermission(ctx context.Context, r *etcdserverpb.AuthRoleGrantPermissionRequest) (*etcdserverpb.AuthRoleGrantPermissionResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthRoleGrantPermission: r})
	return reply(&etcdserverpb.AuthRoleGrantPermissionResponse{Header: h}, err)
}

func (g *Guard) RoleRevokePermission(ctx context.Context, r *etcdserverpb.AuthRoleRevokePermissionRequest) (*etcdserverpb.AuthRoleRevokePermissionResponse, error) {
	h, err := g.change(ctx, &etcdserverpb.InternalRaftRequest{AuthRoleRevokePermission: r})
	return reply(&etcdserverpb.AuthRoleRevokePermissionResponse{Header: h}, err)
}

// reply is nil beside an error.
func reply[T any](r *T, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	return r, nil
}

// read answers from the latest state. Those whom allowed does not let through must
// be admins.
func (g *Guard) read(ctx context.Context, allowed func(*auth.User) bool) (*auth.State, *etcdserverpb.ResponseHeader, error) {
	s, err := g.current(ctx)
	if err != nil {
		return nil, nil, err
	}
	caller := auth.CallerOf(ctx, auth.Anonymous)
	if err := s.Admin(caller); err != nil {
		if u := s.User(caller.User); u == nil || !allowed(u) {
			return nil, nil, err
		}
	}
	return s, g.Edge.Header(g.Edge.Floor.Revision(), 0), nil
}

func nobody(*auth.User) bool { return false }

func (g *Guard) UserGet(ctx context.Context, r *etcdserverpb.AuthUserGetRequest) (*etcdserverpb.AuthUserGetResponse, error) {
	s, h, err := g.read(ctx, func(u *auth.User) bool { return string(u.Name) == r.Name })
	if err != nil {
		return nil, err
	}
	u := s.User(r.Name)
	if u == nil {
		return nil, rpctypes.ErrGRPCUserNotFound
	}
	return &etcdserverpb.AuthUserGetResponse{Header: h, Roles: u.Roles}, nil
}

func (g *Guard) UserList(ctx context.Context, _ *etcdserverpb.AuthUserListRequest) (*etcdserverpb.AuthUserListResponse, error) {
	s, h, err := g.read(ctx, nobody)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.AuthUserListResponse{Header: h, Users: s.UserNames()}, nil
}

// rootPermission is what RoleGet says of root.
var rootPermission = &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte{}, RangeEnd: []byte{0}}

func (g *Guard) RoleGet(ctx context.Context, r *etcdserverpb.AuthRoleGetRequest) (*etcdserverpb.AuthRoleGetResponse, error) {
	s, h, err := g.read(ctx, func(u *auth.User) bool { return u.Role(r.Role) })
	if err != nil {
		return nil, err
	}
	role := s.Role(r.Role)
	if role == nil {
		return nil, rpctypes.ErrGRPCRoleNotFound
	}
	resp := &etcdserverpb.AuthRoleGetResponse{Header: h, Perm: role.KeyPermission}
	if r.Role == auth.Root {
		resp.Perm = []*authpb.Permission{rootPermission}
	}
	return resp, nil
}

func (g *Guard) RoleList(ctx context.Context, _ *etcdserverpb.AuthRoleListRequest) (*etcdserverpb.AuthRoleListResponse, error) {
	s, h, err := g.read(ctx, nobody)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.AuthRoleListResponse{Header: h, Roles: s.RoleNames()}, nil
}

func (g *Guard) AuthStatus(ctx context.Context, _ *etcdserverpb.AuthStatusRequest) (*etcdserverpb.AuthStatusResponse, error) {
	s, err := g.current(ctx)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.AuthStatusResponse{Header: g.Edge.Header(g.Edge.Floor.Revision(), 0), Enabled: s.Enabled, AuthRevision: s.Revision}, nil
}

// Authenticate compares the password with the latest state's, and signs a token.
func (g *Guard) Authenticate(ctx context.Context, r *etcdserverpb.AuthenticateRequest) (*etcdserverpb.AuthenticateResponse, error) {
	s, err := g.current(ctx)
	if err != nil {
		return nil, err
	}
	if !s.Enabled {
		return nil, rpctypes.ErrGRPCAuthNotEnabled
	}
	u := s.User(r.Name)
	if u == nil {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	if u.Options.GetNoPassword() {
		return nil, status.Error(codes.Unknown, auth.ErrNoPassword.Error())
	}
	matches := false
	if err := g.costly(ctx, func() error {
		matches = bcrypt.CompareHashAndPassword(u.Password, g.hashedForm(u, r.Password)) == nil
		return nil
	}); err != nil {
		return nil, err
	}
	if !matches {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	token, err := g.token(ctx, s, u)
	if err != nil {
		return nil, err
	}
	return &etcdserverpb.AuthenticateResponse{Header: g.Edge.Header(g.Edge.Floor.Revision(), 0), Token: token}, nil
}
