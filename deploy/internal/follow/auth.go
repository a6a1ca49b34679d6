package follow

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// AuthVersion returns a text that changes whenever the users, the roles or the enabled flag change.
// exact is false if a changed password could go unnoticed, which is the case if there are users
// and the cluster may have members of etcd 3.4.
// On etcd, each call adds an entry to the Raft log; on etcd 3.4, also one for each user and role.
func (s *Source) AuthVersion(ctx context.Context) (version string, exact bool, err error) {
	err = s.call(ctx, func(m *member) error {
		supported, err := s.supportsAuthStatus(ctx, m)
		if err != nil {
			return err
		}
		if !supported {
			version, exact, err = m.authDigest(ctx)
			return err
		}
		response, err := unary(ctx, m.limits.call, pb.NewAuthClient(m.conn).AuthStatus, &pb.AuthStatusRequest{})
		version, exact = fmt.Sprintf("revision=%d,enabled=%t", response.GetAuthRevision(), response.GetEnabled()), true
		return err
	})
	if err != nil {
		return "", false, fmt.Errorf("read the source's users and roles: %w", err)
	}
	return version, exact, nil
}

// authDigest hashes everything that etcd 3.4 reveals about its users and roles. A user or role that
// is deleted during the call counts as empty, so the next digest differs.
func (m *member) authDigest(ctx context.Context) (version string, exact bool, err error) {
	auth, hash := pb.NewAuthClient(m.conn), sha256.New()
	users, err := unary(ctx, m.limits.call, auth.UserList, &pb.AuthUserListRequest{})
	if err != nil {
		return "", false, err
	}
	for _, name := range slices.Sorted(slices.Values(users.Users)) {
		user, err := unary(ctx, m.limits.call, auth.UserGet, &pb.AuthUserGetRequest{Name: name})
		if err != nil && !errors.Is(err, rpctypes.ErrUserNotFound) {
			return "", false, err
		}
		fmt.Fprintf(hash, "user %q %q\n", name, user.GetRoles())
	}
	roles, err := unary(ctx, m.limits.call, auth.RoleList, &pb.AuthRoleListRequest{})
	if err != nil {
		return "", false, err
	}
	for _, name := range slices.Sorted(slices.Values(roles.Roles)) {
		role, err := unary(ctx, m.limits.call, auth.RoleGet, &pb.AuthRoleGetRequest{Role: name})
		if err != nil && !errors.Is(err, rpctypes.ErrRoleNotFound) {
			return "", false, err
		}
		fmt.Fprintf(hash, "role %q\n", name)
		for _, permission := range role.GetPerm() {
			fmt.Fprintf(hash, "permission %d %x %x\n", permission.PermType, permission.Key, permission.RangeEnd)
		}
	}
	enabled := false
	if slices.Contains(users.Users, "root") { // Authentication cannot be enabled without this user.
		if enabled, err = m.authEnabled(ctx); err != nil {
			return "", false, err
		}
	}
	return fmt.Sprintf("digest=%x,enabled=%t", hash.Sum(nil)[:digestBytes], enabled), len(users.Users) == 0, nil
}

// authEnabled reads the enabled flag of etcd 3.4, which only the error of a login reveals. The login
// has no user name, so etcd computes no password hash. etcd logs the login as a failed one.
func (m *member) authEnabled(ctx context.Context) (bool, error) {
	_, err := unary(ctx, m.limits.call, pb.NewAuthClient(m.conn).Authenticate, &pb.AuthenticateRequest{})
	switch {
	case errors.Is(err, rpctypes.ErrAuthNotEnabled):
		return false, nil
	case err == nil, errors.Is(err, rpctypes.ErrAuthFailed):
		return true, nil
	}
	return false, err
}
