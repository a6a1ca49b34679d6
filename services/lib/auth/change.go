package auth

import (
	"bytes"
	"encoding/base64"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/services/lib/kv"
)

// ErrNoPassword is etcd's answer where a password is needed and none is there.
var ErrNoPassword = errors.New("auth: authentication failed, password was given for no password user")

// ErrNotAChange is returned by Change for a request that it does not know.
var ErrNotAChange = errors.New("auth: not a change of users or roles")

// Changed is what a Change did.
type Changed struct {
	// State is the new one, or the same if there was nothing to do.
	*State
	// Users and Roles are the names of those that changed or are gone.
	Users, Roles []string
}

// Change is Next with a result that has Users and Roles. It copies both maps.
func (s *State) Change(r *etcdserverpb.InternalRaftRequest, secret []byte) (Changed, error) {
	c, err := s.Next(r, secret)
	if c.State != s {
		c.State = c.WithMaps()
	}
	return c, err
}

// Next applies an auth request, with the same result on every store and gateway. It checks no permission. Errors are
// etcd's, and change nothing. A new state is indexed. If s is indexed too, the time depends on the changed users and roles.
func (s *State) Next(r *etcdserverpb.InternalRaftRequest, secret []byte) (Changed, error) {
	c := Changed{State: s.clone()}
	c.Version++
	var err error
	counts := true // in etcd's revision
	switch {
	case r.AuthEnable != nil:
		counts, err = false, c.enable(secret)
	case r.AuthDisable != nil:
		if !s.Enabled {
			return Changed{State: s}, nil
		}
		c.Enabled = false
	case r.AuthUserAdd != nil:
		err = c.addUser(r.AuthUserAdd)
	case r.AuthUserDelete != nil:
		err = c.deleteUser(r.AuthUserDelete.Name)
	case r.AuthUserChangePassword != nil:
		err = c.changePassword(r.AuthUserChangePassword)
	case r.AuthUserGrantRole != nil:
		err = c.grantRole(r.AuthUserGrantRole)
	case r.AuthUserRevokeRole != nil:
		err = c.revokeRole(r.AuthUserRevokeRole)
	case r.AuthRoleAdd != nil:
		err = c.addRole(r.AuthRoleAdd.Name)
	case r.AuthRoleDelete != nil:
		err = c.deleteRole(r.AuthRoleDelete.Role)
	case r.AuthRoleGrantPermission != nil:
		err = c.grantPermission(r.AuthRoleGrantPermission)
	case r.AuthRoleRevokePermission != nil:
		err = c.revokePermission(r.AuthRoleRevokePermission)
	default:
		err = ErrNotAChange
	}
	if errors.Is(err, errNothing) {
		return Changed{State: s}, nil
	}
	if err != nil {
		return Changed{State: s}, err
	}
	if counts {
		c.Revision++
	}
	return c, nil
}

// errNothing says that there is nothing to change, which is fine.
var errNothing = errors.New("auth: nothing to do")

// clone returns an indexed copy that may be changed.
func (s *State) clone() *State {
	x := *s.Indexed().index
	next := stateOf(s.head())
	next.index = &x
	return next
}

func (c *Changed) enable(secret []byte) error {
	if c.Enabled {
		return errNothing
	}
	root := c.User(Root)
	if root == nil {
		return rpctypes.ErrGRPCRootUserNotExist
	}
	if !root.Role(Root) {
		return rpctypes.ErrGRPCRootRoleNotExist
	}
	c.Enabled, c.Secret = true, bytes.Clone(secret)
	return nil
}

// user returns a copy of a user that may be changed.
func (c *Changed) user(name string) (*User, error) {
	u := c.User(name)
	if u == nil {
		return nil, rpctypes.ErrGRPCUserNotFound
	}
	copied := &User{User: proto.CloneOf(u.User), Generation: u.Generation}
	return copied, nil
}

func (c *Changed) setUser(u *User) {
	c.index.setUser(string(u.Name), u)
	c.Users = append(c.Users, string(u.Name))
}

func (c *Changed) addUser(r *etcdserverpb.AuthUserAddRequest) error {
	if r.Name == "" {
		return rpctypes.ErrGRPCUserEmpty
	}
	if c.User(r.Name) != nil {
		return rpctypes.ErrGRPCUserAlreadyExist
	}
	options := r.Options
	if options == nil {
		options = &authpb.UserAddOptions{}
	}
	u := &User{User: &authpb.User{Name: []byte(r.Name), Options: proto.CloneOf(options)}, Generation: c.Version}
	if !options.NoPassword {
		var err error
		if u.Password, err = base64.StdEncoding.DecodeString(r.HashedPassword); err != nil {
			return ErrNoPassword
		}
	}
	c.setUser(u)
	return nil
}

func (c *Changed) deleteUser(name string) error {
	if c.Enabled && name == Root {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	u := c.User(name)
	if u == nil {
		return rpctypes.ErrGRPCUserNotFound
	}
	for _, role := range u.Roles {
		c.index.removeHolder(role, name)
	}
	c.index.setUser(name, nil)
	c.Users = append(c.Users, name)
	return nil
}

func (c *Changed) changePassword(r *etcdserverpb.AuthUserChangePasswordRequest) error {
	u, err := c.user(r.Name)
	if err != nil {
		return err
	}
	u.Password, u.Generation = nil, c.Version
	if !u.Options.GetNoPassword() {
		if u.Password, err = base64.StdEncoding.DecodeString(r.HashedPassword); err != nil {
			return ErrNoPassword
		}
	}
	c.setUser(u)
	return nil
}

func (c *Changed) grantRole(r *etcdserverpb.AuthUserGrantRoleRequest) error {
	u, err := c.user(r.User)
	switch {
	case err != nil:
		return err
	case r.Role != Root && c.Role(r.Role) == nil:
		return rpctypes.ErrGRPCRoleNotFound
	case u.Role(r.Role):
		return errNothing
	}
	u.Roles = append(u.Roles, r.Role)
	slices.Sort(u.Roles)
	c.index.addHolder(r.Role, r.User)
	c.setUser(u)
	return nil
}

func (c *Changed) revokeRole(r *etcdserverpb.AuthUserRevokeRoleRequest) error {
	if c.Enabled && r.Name == Root && r.Role == Root {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	u, err := c.user(r.Name)
	if err != nil {
		return err
	}
	if !u.Role(r.Role) {
		return rpctypes.ErrGRPCRoleNotGranted
	}
	u.Roles = slices.DeleteFunc(u.Roles, func(name string) bool { return name == r.Role })
	c.index.removeHolder(r.Role, r.Name)
	c.setUser(u)
	return nil
}

func (c *Changed) setRole(r *authpb.Role) {
	c.index.setRole(string(r.Name), r)
	c.Roles = append(c.Roles, string(r.Name))
}

func (c *Changed) addRole(name string) error {
	if name == "" {
		return rpctypes.ErrGRPCRoleEmpty
	}
	if c.Role(name) != nil {
		return rpctypes.ErrGRPCRoleAlreadyExist
	}
	c.setRole(&authpb.Role{Name: []byte(name)})
	return nil
}

// deleteRole deletes a role and revokes it from its users.
func (c *Changed) deleteRole(name string) error {
	if c.Enabled && name == Root {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	if c.Role(name) == nil {
		return rpctypes.ErrGRPCRoleNotFound
	}
	c.index.setRole(name, nil)
	c.Roles = append(c.Roles, name)
	for _, user := range c.index.holders.get(name).names() {
		err := c.revokeRole(&etcdserverpb.AuthUserRevokeRoleRequest{Name: user, Role: name})
		if err != nil {
			return err
		}
	}
	return nil
}

// role returns a copy of a role. The copy has its own list, but shares the permissions, which must not be changed.
func (c *Changed) role(name string) (*authpb.Role, error) {
	r := c.Role(name)
	if r == nil {
		return nil, rpctypes.ErrGRPCRoleNotFound
	}
	copied := &authpb.Role{Name: r.Name, KeyPermission: slices.Clone(r.KeyPermission)}
	copied.ProtoReflect().SetUnknown(r.ProtoReflect().GetUnknown())
	return copied, nil
}

func (c *Changed) grantPermission(r *etcdserverpb.AuthRoleGrantPermissionRequest) error {
	if r.Perm == nil {
		return rpctypes.ErrGRPCPermissionNotGiven
	}
	if !validPermission(r.Perm) {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	role, err := c.role(r.Name)
	if err != nil {
		return err
	}
	if i := findPermission(role, r.Perm.Key, r.Perm.RangeEnd); i >= 0 {
		role.KeyPermission[i] = proto.CloneOf(role.KeyPermission[i])
		role.KeyPermission[i].PermType = r.Perm.PermType
	} else {
		role.KeyPermission = append(role.KeyPermission, proto.CloneOf(r.Perm))
		slices.SortStableFunc(role.KeyPermission, func(a, b *authpb.Permission) int { return bytes.Compare(a.Key, b.Key) })
	}
	c.setRole(role)
	return nil
}

func (c *Changed) revokePermission(r *etcdserverpb.AuthRoleRevokePermissionRequest) error {
	role, err := c.role(r.Role)
	if err != nil {
		return err
	}
	i := findPermission(role, r.Key, r.RangeEnd)
	if i < 0 {
		return rpctypes.ErrGRPCPermissionNotGranted
	}
	role.KeyPermission = slices.Delete(role.KeyPermission, i, i+1)
	c.setRole(role)
	return nil
}

func findPermission(r *authpb.Role, key, end []byte) int {
	return slices.IndexFunc(r.KeyPermission, func(p *authpb.Permission) bool {
		return bytes.Equal(p.Key, key) && bytes.Equal(p.RangeEnd, end)
	})
}

// validPermission reports whether a permission has a key and a range that is not empty.
func validPermission(p *authpb.Permission) bool {
	return len(p.Key) > 0 && !kv.SpanOf(p.Key, p.RangeEnd).Empty()
}
