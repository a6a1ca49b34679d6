package auth

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// index holds the users and roles of a State in trees, so that the next State shares all that it does not change.
type index struct {
	users *tree[User]
	roles *tree[authpb.Role]
	// holders has the names of each role's users.
	holders *tree[tree[struct{}]]
	// bytes is the size of the users and roles in State.Encode.
	bytes int
}

// setUser replaces a user, or removes it if u is nil. It leaves holders to the caller.
func (x *index) setUser(name string, u *User) {
	x.bytes += userBytes(u) - userBytes(x.users.get(name))
	x.users = x.users.with(name, u)
}

// setRole replaces a role, or removes it if r is nil.
func (x *index) setRole(name string, r *authpb.Role) {
	x.bytes += roleBytes(r) - roleBytes(x.roles.get(name))
	x.roles = x.roles.with(name, r)
}

func (x *index) addHolder(role, user string) {
	x.holders = x.holders.with(role, x.holders.get(role).with(user, &struct{}{}))
}

func (x *index) removeHolder(role, user string) {
	x.holders = x.holders.with(role, x.holders.get(role).with(user, nil))
}

func userBytes(u *User) int {
	if u == nil {
		return 0
	}
	return fieldBytes(len(u.Encode()))
}

func roleBytes(r *authpb.Role) int {
	if r == nil {
		return 0
	}
	return fieldBytes(proto.Size(r))
}

// fieldBytes is the size of a user or a role in a logpb.AuthState, with its tag and its length.
func fieldBytes(size int) int { return 1 + protowire.SizeBytes(size) }

// Indexed returns the same state in the form that Next changes without a copy. Its Users and Roles are nil.
func (s *State) Indexed() *State {
	if s.index != nil {
		return s
	}
	x := &index{users: treeOf(s.Users), roles: treeOf(s.Roles)}
	for name, u := range s.Users {
		x.bytes += userBytes(u)
		for _, role := range u.Roles {
			x.addHolder(role, name)
		}
	}
	for _, r := range s.Roles {
		x.bytes += roleBytes(r)
	}
	indexed := stateOf(s.head())
	indexed.index = x
	return indexed
}

// WithMaps returns the same state with Users and Roles. It takes time in proportion to their number.
func (s *State) WithMaps() *State {
	if s.index == nil {
		return s
	}
	plain := stateOf(s.head())
	plain.Users, plain.Roles = map[string]*User{}, map[string]*authpb.Role{}
	for _, name := range s.UserNames() {
		plain.Users[name] = s.User(name)
	}
	for _, name := range s.RoleNames() {
		plain.Roles[name] = s.Role(name)
	}
	return plain
}

// stateOf returns a State that has neither maps nor an index yet.
func stateOf(head *logpb.AuthState) *State {
	return &State{Enabled: head.Enabled, Revision: head.Revision, Version: head.Version, Secret: head.Secret}
}

// User returns a user, or nil.
func (s *State) User(name string) *User {
	if s.index == nil {
		return s.Users[name]
	}
	return s.index.users.get(name)
}

// Role returns a role, or nil.
func (s *State) Role(name string) *authpb.Role {
	if s.index == nil {
		return s.Roles[name]
	}
	return s.index.roles.get(name)
}

// UserNames returns the names of all users in order.
func (s *State) UserNames() []string {
	if s.index == nil {
		return Names(s.Users)
	}
	return s.index.users.names()
}

// RoleNames returns the names of all roles in order.
func (s *State) RoleNames() []string {
	if s.index == nil {
		return Names(s.Roles)
	}
	return s.index.roles.names()
}

// Size returns the length of Encode's result. It takes constant time if the state is indexed.
func (s *State) Size() int { return proto.Size(s.head()) + s.Indexed().index.bytes }
