package console

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// accountsMax limits the users and the roles in one response, because each costs a linearizable read.
const accountsMax = 100

type user struct {
	Name  string
	Roles []string
}

type role struct {
	Name        string
	Permissions []*authpb.Permission
}

type accessPage struct {
	Enabled bool
	// Restricted is true if the page has only the caller and the caller's roles.
	Restricted           bool
	Users                []user
	Roles                []role
	UserCount, RoleCount int
}

// access returns the users and roles whose names contain the parameter "search".
// A caller without the role root receives only the account that the parameter "user" names, which must be the caller's.
func (c *Console) access(ctx context.Context, r *http.Request) (accessPage, error) {
	client := etcdserverpb.NewAuthClient(c.Conn)
	users, err := client.UserList(ctx, &etcdserverpb.AuthUserListRequest{})
	if status.Code(err) == codes.PermissionDenied {
		return c.account(ctx, r.FormValue("user"))
	}
	if err != nil {
		return accessPage{}, err
	}
	roles, err := client.RoleList(ctx, &etcdserverpb.AuthRoleListRequest{})
	if err != nil {
		return accessPage{}, err
	}
	auth, err := client.AuthStatus(ctx, &etcdserverpb.AuthStatusRequest{})
	if err != nil {
		return accessPage{}, err
	}
	differs := func(name string) bool { return !strings.Contains(name, r.FormValue("search")) }
	userNames, roleNames := slices.DeleteFunc(users.Users, differs), slices.DeleteFunc(roles.Roles, differs)
	p := accessPage{Enabled: auth.Enabled, UserCount: len(userNames), RoleCount: len(roleNames)}
	if p.Users, err = c.users(ctx, userNames); err != nil {
		return accessPage{}, err
	}
	p.Roles, err = c.roles(ctx, roleNames)
	return p, err
}

// account returns one user and that user's roles.
func (c *Console) account(ctx context.Context, name string) (accessPage, error) {
	users, err := c.users(ctx, []string{name})
	if err != nil {
		return accessPage{}, err
	}
	roles, err := c.roles(ctx, users[0].Roles)
	return accessPage{Enabled: true, Restricted: true, Users: users, Roles: roles, UserCount: 1, RoleCount: len(users[0].Roles)}, err
}

func (c *Console) users(ctx context.Context, names []string) ([]user, error) {
	users := []user{}
	for _, name := range names[:min(len(names), accountsMax)] {
		resp, err := etcdserverpb.NewAuthClient(c.Conn).UserGet(ctx, &etcdserverpb.AuthUserGetRequest{Name: name})
		if err != nil {
			return nil, err
		}
		users = append(users, user{name, resp.Roles})
	}
	return users, nil
}

func (c *Console) roles(ctx context.Context, names []string) ([]role, error) {
	roles := []role{}
	for _, name := range names[:min(len(names), accountsMax)] {
		resp, err := etcdserverpb.NewAuthClient(c.Conn).RoleGet(ctx, &etcdserverpb.AuthRoleGetRequest{Role: name})
		if err != nil {
			return nil, err
		}
		roles = append(roles, role{name, resp.Perm})
	}
	return roles, nil
}
