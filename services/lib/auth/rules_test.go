package auth_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

var (
	errDenied = rpctypes.ErrGRPCPermissionDenied
	alice     = auth.Caller{User: "alice", Revision: auth.AnyRevision}
)

func parse[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	err := prototext.Unmarshal([]byte(text), m)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// after returns the state after some changes. Each change has its own text as the secret.
func after(t *testing.T, s *auth.State, changes ...string) *auth.State {
	t.Helper()
	for _, text := range changes {
		changed, err := s.Next(parse(t, &pb.InternalRaftRequest{}, text), []byte(text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		s = changed.State
	}
	return s
}

// shop lets alice and bob read the prefix r, write the prefix w, and do both with the prefix b and the key k.
// The user admin has the role root, and guest has no role.
func shop(t *testing.T) *auth.State {
	return after(t, auth.New(),
		`auth_user_add {name: "root"}`, `auth_user_grant_role {user: "root" role: "root"}`,
		`auth_user_add {name: "admin"}`, `auth_user_grant_role {user: "admin" role: "root"}`,
		`auth_user_add {name: "guest" hashedPassword: "b2xk" options {no_password: true}}`, `auth_role_add {name: "shop"}`,
		`auth_user_add {name: "alice" hashedPassword: "b2xk"}`, `auth_user_grant_role {user: "alice" role: "shop"}`,
		`auth_user_add {name: "bob"}`, `auth_user_grant_role {user: "bob" role: "shop"}`,
		`auth_role_grant_permission {name: "shop" perm {permType: READ key: "r" range_end: "s"}}`,
		`auth_role_grant_permission {name: "shop" perm {permType: WRITE key: "w" range_end: "x"}}`,
		`auth_role_grant_permission {name: "shop" perm {permType: READWRITE key: "b" range_end: "c"}}`,
		`auth_role_grant_permission {name: "shop" perm {permType: READWRITE key: "k"}}`,
		`auth_enable {}`)
}

// onlyLease1 refuses every other lease.
func onlyLease1(id int64) error {
	if id != 1 {
		return errDenied
	}
	return nil
}

func TestEveryPartOfATransactionNeedsItsPermission(t *testing.T) {
	s := shop(t)
	check := func(txn string, allowed bool) {
		t.Helper()
		for _, nesting := range []string{
			`%s`, `success {request_txn {%s}}`, `failure {request_txn {%s}}`,
			`success {request_txn {}} failure {request_txn {success {request_txn {%s}}}} failure {request_txn {}}`,
		} {
			text := fmt.Sprintf(nesting, txn)
			err := s.Txn(alice, parse(t, &pb.TxnRequest{}, text), onlyLease1)
			if (allowed && err != nil) || (!allowed && !errors.Is(err, errDenied)) {
				t.Errorf("%s: got %v, want allowed=%t", text, err, allowed)
			}
		}
	}
	for keys, may := range map[string]struct{ read, write bool }{
		`key: "b"`: {true, true}, `key: "b" range_end: "c"`: {true, true}, `key: "k"`: {true, true},
		`key: "r"`: {read: true}, `key: "r1" range_end: "s"`: {read: true},
		`key: "w"`: {write: true}, `key: "w" range_end: "w1"`: {write: true},
		`key: "a"`: {}, `key: "c"`: {}, `key: "k\0"`: {}, `key: "k" range_end: "l"`: {}, `key: "\0" range_end: "\0"`: {},
		`key: "a" range_end: "c"`: {}, `key: "b" range_end: "c\0"`: {}, `key: "b" range_end: "s"`: {}, `key: "b" range_end: "\0"`: {},
	} {
		for target := range pb.Compare_CompareTarget_value {
			check(fmt.Sprintf(`compare {%s target: %s}`, keys, target), may.read)
		}
		check(fmt.Sprintf(`compare {key: "b"} compare {%s} compare {key: "b"}`, keys), may.read)
		ops := map[string]bool{
			`request_range {%s}`: may.read,
			`request_range {%s count_only: true keys_only: true serializable: true revision: 1}`: may.read,
			`request_delete_range {%s}`:               may.write,
			`request_delete_range {%s prev_kv: true}`: may.read && may.write,
		}
		if !strings.Contains(keys, "range_end") {
			ops[`request_put {%s}`] = may.write
			ops[`request_put {%s ignore_value: true ignore_lease: true}`] = may.write
			ops[`request_put {%s prev_kv: true}`] = may.read && may.write
			ops[`request_put {%s lease: 1}`] = may.write
			ops[`request_put {%s lease: 1 prev_kv: true}`] = may.read && may.write
			ops[`request_put {%s lease: 2}`] = false
			ops[`request_put {%s lease: -2 prev_kv: true}`] = false
		}
		for op, allowed := range ops {
			for _, branch := range []string{"success", "failure"} {
				part := branch + " {" + fmt.Sprintf(op, keys) + "} "
				permitted := branch + ` {request_put {key: "b"}} `
				check(part, allowed)
				check(`compare {key: "b"} `+permitted+part+permitted, allowed)
			}
		}
	}
}

func TestPreviousValuesNeedThePermissionToReadTheWholeRange(t *testing.T) {
	s := after(t, shop(t), `auth_role_grant_permission {name: "shop" perm {permType: READ key: "w"}}`)
	err := s.Delete(alice, parse(t, &pb.DeleteRangeRequest{}, `key: "w" range_end: "x" prev_kv: true`))
	if !errors.Is(err, errDenied) {
		t.Error(err)
	}
}

func TestEveryCheckIdentifiesItsCaller(t *testing.T) {
	s := shop(t)
	key := []byte("b")
	disabled := after(t, s, `auth_disable {}`)
	txn := parse(t, &pb.TxnRequest{}, `compare {key: "b"}`)
	checks := func(s *auth.State, c auth.Caller) []error {
		return []error{
			s.Read(c, key, nil), s.Write(c, key, nil), s.Put(c, &pb.PutRequest{Key: key}, nil),
			s.Delete(c, &pb.DeleteRangeRequest{Key: key}), s.Txn(c, txn, nil),
		}
	}
	for _, c := range []struct {
		caller      auth.Caller
		keys, admin error
	}{
		{auth.Caller{}, nil, nil},
		{auth.Anonymous, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCUserEmpty},
		{auth.Caller{User: "alice", Revision: s.Revision}, nil, errDenied},
		{auth.Caller{User: "alice", Revision: s.Revision - 1}, rpctypes.ErrGRPCAuthOldRevision, errDenied},
		{auth.Caller{User: "admin", Revision: s.Revision}, nil, nil},
		{auth.Caller{User: "root", Revision: s.Revision - 1}, rpctypes.ErrGRPCAuthOldRevision, nil}, // as in etcd
		{auth.Caller{User: "guest", Revision: auth.AnyRevision}, errDenied, errDenied},
		{auth.Caller{User: "shop", Revision: auth.AnyRevision}, errDenied, rpctypes.ErrGRPCUserNotFound},
	} {
		for i, err := range checks(s, c.caller) {
			if !errors.Is(err, c.keys) {
				t.Errorf("check %d of %v: got %v, want %v", i, c.caller, err, c.keys)
			}
		}
		err := s.Admin(c.caller)
		if !errors.Is(err, c.admin) {
			t.Errorf("%v as an admin: got %v, want %v", c.caller, err, c.admin)
		}
		err = errors.Join(append(checks(disabled, c.caller), disabled.Admin(c.caller))...)
		if err != nil {
			t.Errorf("%v without auth: %v", c.caller, err)
		}
	}
}

func TestRevocationChangesOnlyTheNextState(t *testing.T) {
	bob := auth.Caller{User: "bob", Revision: auth.AnyRevision}
	const grant = `auth_role_grant_permission {name: "shop" perm {permType: WRITE key: "b" range_end: "c"}}`
	for _, changes := range [][]string{
		{`auth_user_revoke_role {name: "bob" role: "shop"}`},
		{`auth_user_delete {name: "bob"}`},
		{`auth_user_delete {name: "bob"}`, `auth_user_add {name: "bob"}`},
		{`auth_role_delete {role: "shop"}`, `auth_role_add {name: "shop"}`, grant},
		{grant, `auth_role_revoke_permission {role: "shop" key: "b" range_end: "c"}`},
		{strings.Replace(grant, "WRITE", "READ", 1)},
	} {
		s := shop(t).WithMaps().Indexed() // as after a restart
		encoded := s.Encode()
		before := s.Write(bob, []byte("b"), nil)
		next := after(t, s, changes...)
		err := next.Write(bob, []byte("b"), nil)
		if before != nil || !errors.Is(err, errDenied) || !bytes.Equal(s.Encode(), encoded) {
			t.Errorf("%s: %v before and %v after, or the earlier state has changed", changes, before, err)
		}
		if n := uint64(len(changes)); next.Revision != s.Revision+n || next.Version != s.Version+n {
			t.Errorf("%s: revision %d and version %d follow %d and %d", changes, next.Revision, next.Version, s.Revision, s.Version)
		}
	}
}

// A token is valid for one secret, and for one generation of a password or one revision.
func TestChangesOfCredentialsOutdateTokens(t *testing.T) {
	s := shop(t)
	for _, changes := range [][]string{
		{`auth_user_change_password {name: "alice" hashedPassword: "bmV3"}`},
		{`auth_user_delete {name: "alice"}`, `auth_user_add {name: "alice" hashedPassword: "bmV3"}`},
	} {
		next := after(t, s, changes...)
		u, err := auth.DecodeUser(after(t, next, `auth_user_grant_role {user: "alice" role: "root"}`).User("alice").Encode())
		if err != nil || string(u.Password) != "new" || u.Generation != next.Version || next.Revision <= s.Revision {
			t.Errorf("%s: the user is %+v at revision %d; %v", changes, u, next.Revision, err)
		}
	}
	const enable = `auth_enable {} # again`
	next := after(t, s, `auth_disable {}`, `auth_disable {}`, enable, `auth_enable {}`)
	if string(next.Secret) != enable || next.Revision != s.Revision+1 || next.Version != s.Version+2 {
		t.Errorf("the secret is %q at revision %d and version %d", next.Secret, next.Revision, next.Version)
	}
	next = after(t, s, `auth_user_change_password {name: "guest" hashedPassword: "bmV3"}`)
	if len(s.User("guest").Password)+len(next.User("guest").Password) > 0 {
		t.Error("a user without a password has one")
	}
}

func TestInvalidChangesHaveNoEffect(t *testing.T) {
	check := func(s *auth.State, text string, want error) {
		t.Helper()
		changed, err := s.Next(parse(t, &pb.InternalRaftRequest{}, text), nil)
		if !errors.Is(err, want) || changed.State != s {
			t.Errorf("%s: got %v, want %v and the same state", text, err, want)
		}
	}
	check(auth.New(), `auth_enable {}`, rpctypes.ErrGRPCRootUserNotExist)
	s := after(t, shop(t), `auth_role_add {name: "root"}`, `auth_user_revoke_role {name: "admin" role: "root"}`)
	disabled := after(t, s, `auth_disable {}`)
	check(after(t, disabled, `auth_role_delete {role: "root"}`), `auth_enable {}`, rpctypes.ErrGRPCRootRoleNotExist)
	check(after(t, disabled, `auth_user_delete {name: "root"}`), `auth_enable {}`, rpctypes.ErrGRPCRootUserNotExist)
	for text, want := range map[string]error{
		`put {}`:                       auth.ErrNotAChange,
		`auth_user_add {}`:             rpctypes.ErrGRPCUserEmpty,
		`auth_user_add {name: "root"}`: rpctypes.ErrGRPCUserAlreadyExist,
		`auth_user_add {name: "x" hashedPassword: "?"}`:               auth.ErrNoPassword,
		`auth_user_change_password {name: "bob" hashedPassword: "?"}`: auth.ErrNoPassword,
		`auth_user_change_password {name: "x"}`:                       rpctypes.ErrGRPCUserNotFound,
		`auth_user_delete {name: "root"}`:                             rpctypes.ErrGRPCInvalidAuthMgmt,
		`auth_user_grant_role {user: "bob" role: "x"}`:                rpctypes.ErrGRPCRoleNotFound,
		`auth_user_grant_role {user: "bob" role: "shop"}`:             nil,
		`auth_user_revoke_role {name: "root" role: "root"}`:           rpctypes.ErrGRPCInvalidAuthMgmt,
		`auth_user_revoke_role {name: "root" role: "shop"}`:           rpctypes.ErrGRPCRoleNotGranted,
		`auth_role_add {}`:                                                         rpctypes.ErrGRPCRoleEmpty,
		`auth_role_add {name: "shop"}`:                                             rpctypes.ErrGRPCRoleAlreadyExist,
		`auth_role_delete {role: "root"}`:                                          rpctypes.ErrGRPCInvalidAuthMgmt,
		`auth_role_delete {role: "x"}`:                                             rpctypes.ErrGRPCRoleNotFound,
		`auth_role_grant_permission {name: "shop"}`:                                rpctypes.ErrGRPCPermissionNotGiven,
		`auth_role_grant_permission {name: "shop" perm {range_end: "a"}}`:          rpctypes.ErrGRPCInvalidAuthMgmt,
		`auth_role_grant_permission {name: "shop" perm {key: "a" range_end: "a"}}`: rpctypes.ErrGRPCInvalidAuthMgmt,
		`auth_role_revoke_permission {role: "shop" key: "b"}`:                      rpctypes.ErrGRPCPermissionNotGranted,
		`auth_role_revoke_permission {role: "shop" key: "a" range_end: "c"}`:       rpctypes.ErrGRPCPermissionNotGranted,
	} {
		check(s, text, want)
	}
}

// A store writes the rows of these names, and hashes them.
func TestChangeNamesAndOrdersItsRows(t *testing.T) {
	before := after(t, shop(t), `auth_role_add {name: "bank"}`, `auth_user_grant_role {user: "bob" role: "bank"}`)
	s := before.WithMaps()
	if s.Size() != before.Size() || !slices.IsSorted(s.User("bob").Roles) || string(s.Role("shop").KeyPermission[0].Key) != "b" {
		t.Errorf("the size is %d instead of %d, or %v or %v is out of order", s.Size(), before.Size(), s.User("bob"), s.Role("shop"))
	}
	for text, want := range map[string]string{
		`auth_user_delete {name: "bob"}`:                      "[bob] []",
		`auth_role_delete {role: "shop"}`:                     "[alice bob] [shop]",
		`auth_role_revoke_permission {role: "shop" key: "k"}`: "[] [shop]",
	} {
		changed, err := s.Change(parse(t, &pb.InternalRaftRequest{}, text), nil)
		if err != nil || fmt.Sprint(changed.Users, changed.Roles) != want || changed.State.Users == nil {
			t.Errorf("%s changes %v and %v; %v", text, changed.Users, changed.Roles, err)
		}
	}
}

func TestUpdateLeadsToTheStoresStateOrFails(t *testing.T) {
	s := shop(t)
	const deletion = `auth_user_delete {name: "bob"}`
	next := after(t, s, deletion)
	changes := func(text string) []byte {
		request, _ := proto.Marshal(parse(t, &pb.InternalRaftRequest{}, text))
		return next.EncodeChanges([]*logpb.AuthChange{{Request: request}})
	}
	for i, c := range []struct {
		from   *auth.State
		update []byte
		valid  bool
	}{
		{s, changes(deletion), true}, {nil, next.Encode(), true},
		{nil, changes(deletion), false}, {s, changes(`auth_disable {}`), false}, {s, []byte{0xff}, false},
	} {
		got, err := c.from.Update(c.update)
		if (err == nil) != c.valid || (c.valid && !bytes.Equal(got.Encode(), next.Encode())) {
			t.Errorf("update %d has the wrong result; %v", i, err)
		}
	}
}
