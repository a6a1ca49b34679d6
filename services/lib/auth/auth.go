// Package auth implements etcd's access control. A State is an immutable value that holds the users, roles
// and permissions. The package checks permissions against a State, and derives a new State from an auth
// request.
//
// The state machine (stored/internal/apply) holds the authoritative State and authorizes commands with it.
// Each gateway keeps a copy, to authenticate callers and to authorize the requests that no store checks.
// Both use the functions of this package, so they apply the same rules.
package auth

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/proto/logpb"
)

// Root is the name of the user and of the role that may do everything.
const Root = "root"

// NameBytesMax limits the name of a new user or role. In a snapshot the name is a bbolt key, and
// this is bbolt's limit. Gateways enforce it before they propose. State.Change must not: release
// 0.1.0 applies longer names, and all members must apply an entry alike.
const NameBytesMax = 32768

// AnyRevision is the auth revision of a caller whose token holds at any.
const AnyRevision = math.MaxUint64

// OldestRevision is the auth revision of a new cluster. It is outdated in every State that has a user.
const OldestRevision = 1

// Caller is who asks, as logpb.Command says it.
type Caller struct {
	User string
	// Revision 0 is a daemon itself.
	Revision uint64
	// Epoch, unless it is 0, is the only epoch of the log in which Revision is valid. A restore can lower the auth revision.
	Epoch uint64
}

// Anonymous is a client that did not say who it is.
var Anonymous = Caller{Revision: 1}

type callerKey struct{}

// WithCaller returns a context of calls for c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf is the context's caller, or otherwise if it has none.
func CallerOf(ctx context.Context, otherwise Caller) Caller {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return c
	}
	return otherwise
}

// State is immutable, and so is everything that it holds. The zero value is not
// valid; see New.
type State struct {
	Enabled bool
	// Revision is etcd's auth revision.
	Revision uint64
	// Version counts every change.
	Version uint64
	// Secret signs tokens.
	Secret []byte
	// Users and Roles are set by New, Decode, Change and WithMaps. They are nil in an indexed state, which is what
	// the daemons hold. The methods User and Role read both forms.
	Users map[string]*User
	Roles map[string]*authpb.Role

	index       *index   // nil if the state has maps
	permissions sync.Map // name of a user → *ranges
}

// User is etcd's, with the generation of its password.
type User struct {
	*authpb.User
	Generation uint64
}

// New is the state of a new cluster.
func New() *State {
	return &State{Revision: 1, Users: map[string]*User{}, Roles: map[string]*authpb.Role{}}
}

// Role tells whether the user has a role.
func (u *User) Role(name string) bool { return slices.Contains(u.Roles, name) }

// Encode returns the user as a row has it.
func (u *User) Encode() []byte {
	return mustMarshal(&logpb.AuthUser{User: mustMarshal(u.User), Generation: u.Generation})
}

// DecodeUser is the inverse of User.Encode.
func DecodeUser(b []byte) (*User, error) {
	var row logpb.AuthUser
	if err := proto.Unmarshal(b, &row); err != nil {
		return nil, fmt.Errorf("auth user: %w", err)
	}
	return userOf(&row)
}

func userOf(row *logpb.AuthUser) (*User, error) {
	u := &User{User: &authpb.User{}, Generation: row.Generation}
	if err := proto.Unmarshal(row.User, u.User); err != nil {
		return nil, fmt.Errorf("auth user: %w", err)
	}
	return u, nil
}

// EncodeRole returns a role as a row has it.
func EncodeRole(r *authpb.Role) []byte { return mustMarshal(r) }

// DecodeRole is the inverse of EncodeRole.
func DecodeRole(b []byte) (*authpb.Role, error) {
	r := &authpb.Role{}
	if err := proto.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("auth role: %w", err)
	}
	return r, nil
}

// EncodeHead returns the state without users and roles.
func (s *State) EncodeHead() []byte { return mustMarshal(s.head()) }

func (s *State) head() *logpb.AuthState {
	return &logpb.AuthState{Enabled: s.Enabled, Revision: s.Revision, Version: s.Version, Secret: s.Secret}
}

// Encode returns the whole state.
func (s *State) Encode() []byte {
	all := s.head()
	for _, name := range s.UserNames() {
		u := s.User(name)
		all.Users = append(all.Users, &logpb.AuthUser{User: mustMarshal(u.User), Generation: u.Generation})
	}
	for _, name := range s.RoleNames() {
		all.Roles = append(all.Roles, mustMarshal(s.Role(name)))
	}
	return mustMarshal(all)
}

// Decode reads what Encode or EncodeHead returned.
func Decode(b []byte) (*State, error) {
	var all logpb.AuthState
	if err := proto.Unmarshal(b, &all); err != nil {
		return nil, fmt.Errorf("auth state: %w", err)
	}
	return decode(&all)
}

func decode(all *logpb.AuthState) (*State, error) {
	s := New()
	s.Enabled, s.Revision, s.Version, s.Secret = all.Enabled, all.Revision, all.Version, all.Secret
	for _, row := range all.Users {
		u, err := userOf(row)
		if err != nil {
			return nil, err
		}
		s.Users[string(u.Name)] = u
	}
	for _, row := range all.Roles {
		r, err := DecodeRole(row)
		if err != nil {
			return nil, err
		}
		s.Roles[string(r.Name)] = r
	}
	return s, nil
}

// Names are the keys in order.
func Names[T any](m map[string]T) []string {
	all := make([]string, 0, len(m))
	for name := range m {
		all = append(all, name)
	}
	slices.Sort(all)
	return all
}

// mustMarshal encodes the same on every store.
func mustMarshal(m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic("auth: a message that was decoded does not encode: " + err.Error())
	}
	return b
}
