package apply_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
	"github.com/quartet-kv/quartet/stored/internal/apply"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

var (
	errDenied = rpctypes.ErrGRPCPermissionDenied
	daemon    = auth.Caller{}
	alice     = auth.Caller{User: "alice", Revision: auth.AnyRevision}
)

// variants are the kinds of command that take the same request as a command of the scenarios.
var variants = map[string][]logpb.Command_Kind{
	"txn":    {logpb.Command_TXN_V2, logpb.Command_TXN_V3, logpb.Command_COMPACTOR_TXN},
	"expire": {logpb.Command_LEASE_EXPIRE_V2},
}

// expect applies each command, given as its name and its request, in all of its kinds. A refusal must change nothing.
func (w *world) expect(caller auth.Caller, want error, commands ...string) {
	w.t.Helper()
	for _, command := range commands {
		name, text, _ := strings.Cut(command, " ")
		for _, kind := range append([]logpb.Command_Kind{kinds[name].kind}, variants[name]...) {
			w.expectOutcome(want, command, &logpb.Command{
				Kind: kind, Body: w.body(kinds[name].request, text), User: caller.User, AuthRevision: caller.Revision,
			})
		}
	}
}

func (w *world) expectOutcome(want error, name string, c *logpb.Command) {
	w.t.Helper()
	state := func() string {
		v := w.machine.View()
		return fmt.Sprint(v.Revision, v.Compact, v.Claim, v.Alarms, w.state.Auth().Version)
	}
	before := state()
	w.next[1]++
	w.append(&logpb.Batch{Session: 1, FirstSeq: w.next[1], Needs: version.Protocol(), Commands: []*logpb.Command{c}})
	effects := w.apply()
	got := effects.Outcomes[len(effects.Outcomes)-1].Outcome.Error
	if (want == nil && got != "") || (want != nil && got != errs.Text(want)) {
		w.t.Errorf("%s as %v by %q: got %q, want %v", name, c.Kind, c.User, got, want)
	}
	if want != nil && (state() != before || len(effects.Leases) > 0) {
		w.t.Errorf("%s as %v by %q has changed the state", name, c.Kind, c.User)
	}
}

// reload restarts the machine at a new checkpoint.
func (w *world) reload() {
	w.checkpoint()
	w.load()
}

// shopWorld lets alice read the prefix r, write the prefix w, and do both with the prefix b.
func shopWorld(t *testing.T, complete bool) *world {
	w := openWorld(t, complete, neverSweep)
	w.expect(auth.Anonymous, nil,
		`auth auth_user_add {name: "root"}`, `auth auth_user_grant_role {user: "root" role: "root"}`,
		`auth auth_user_add {name: "alice"}`, `auth auth_role_add {name: "shop"}`, `auth auth_user_grant_role {user: "alice" role: "shop"}`,
		`auth auth_role_grant_permission {name: "shop" perm {permType: READ key: "r" range_end: "s"}}`,
		`auth auth_role_grant_permission {name: "shop" perm {permType: WRITE key: "w" range_end: "x"}}`,
		`auth auth_role_grant_permission {name: "shop" perm {permType: READWRITE key: "b" range_end: "c"}}`,
		`auth auth_enable {}`)
	return w
}

func TestEveryKindOfCommandNeedsItsPermission(t *testing.T) {
	w := shopWorld(t, true)
	permitted := []string{
		`put key: "w"`, `put key: "b" prev_kv: true`, `delete key: "w" range_end: "x"`, `delete key: "b" prev_kv: true`,
		`txn compare {key: "r"} success {request_put {key: "w"}} failure {request_range {key: "r"}}`,
	}
	forbidden := []string{
		`put key: "r"`, `put key: "r" ignore_value: true ignore_lease: true`, `put key: "w" prev_kv: true`,
		`delete key: "r"`, `delete key: "b" range_end: "d"`, `delete key: "w" prev_kv: true`,
		`txn compare {key: "w"}`, `txn success {request_put {key: "r"}}`, `txn failure {request_delete_range {key: "r"}}`,
		`txn success {request_txn {success {request_range {key: "w"}}}}`,
		`txn compare {key: "compact_rev_key"} success {request_put {key: "compact_rev_key"}} failure {request_range {key: "compact_rev_key"}}`,
		`compact revision: 2`, `alarm action: ACTIVATE alarm: NOSPACE`, `alarm action: DEACTIVATE alarm: NOSPACE`,
		`auth auth_user_change_password {name: "alice"}`, `auth auth_user_grant_role {user: "alice" role: "root"}`, `auth auth_disable {}`,
	}
	for range 2 {
		w.expect(alice, nil, permitted...)
		w.expect(alice, errDenied, forbidden...)
		w.expect(auth.Anonymous, rpctypes.ErrGRPCUserEmpty, slices.Concat(permitted, forbidden)...)
		for _, user := range []string{"alice", "root"} {
			w.expect(auth.Caller{User: user, Revision: w.state.Auth().Revision - 1}, rpctypes.ErrGRPCAuthOldRevision, permitted...)
		}
		w.reload()
	}
	w.expect(auth.Caller{User: "root", Revision: auth.AnyRevision}, nil, forbidden...)
}

func TestEachCommandOfAnEntryHasItsOwnCaller(t *testing.T) {
	w := shopWorld(t, true)
	batch := &logpb.Batch{Session: 1, FirstSeq: w.next[1] + 1}
	for _, user := range []string{"root", "", "alice"} {
		body := encode(&pb.PutRequest{Key: []byte("r")})
		batch.Commands = append(batch.Commands, &logpb.Command{Kind: logpb.Command_PUT, Body: body, User: user, AuthRevision: auth.AnyRevision})
	}
	w.append(batch)
	effects := w.apply()
	if effects.Puts != 1 {
		t.Error(w.show(effects))
	}
}

func TestLeaseNeedsThePermissionToWriteAllItsKeys(t *testing.T) {
	commands := []string{`put key: "b" lease: 1`, `txn failure {request_txn {success {request_put {key: "b" lease: 1}}}}`, `revoke ID: 1`}
	for _, foreign := range []string{"a", "r", "z"} { // the first key, one that alice may read, and the last key
		for _, pairs := range []int{1, 40} {
			w := shopWorld(t, pairs == 1)
			w.expect(alice, nil, `grant ID: 1 TTL: 5`, `grant ID: 2 TTL: 5`)
			for i := range pairs {
				w.expect(alice, nil, fmt.Sprintf(`put key: "b%d" lease: 1`, i), fmt.Sprintf(`put key: "w%d" lease: 1`, i))
			}
			w.expect(daemon, nil, fmt.Sprintf(`put key: %q lease: 1`, foreign))
			for range 2 {
				w.expect(alice, errDenied, commands...)
				w.expect(alice, errDenied, `txn success {request_put {key: "b" lease: 2}} success {request_put {key: "w" lease: 1}}`)
				w.expect(auth.Anonymous, rpctypes.ErrGRPCUserEmpty, commands...)
				w.expect(auth.Caller{User: "deleted", Revision: auth.AnyRevision}, errDenied, commands...)
				w.reload()
			}
			w.expect(daemon, nil, fmt.Sprintf(`put key: %q`, foreign))
			w.expect(auth.Caller{User: "alice", Revision: auth.OldestRevision}, rpctypes.ErrGRPCAuthOldRevision, commands...)
			w.expect(alice, nil, commands...)
		}
	}
}

func TestRevocationsOutlastARestart(t *testing.T) {
	for _, change := range []string{
		`auth_user_delete {name: "alice"}`, `auth_user_revoke_role {name: "alice" role: "shop"}`, `auth_role_delete {role: "shop"}`,
		`auth_role_revoke_permission {role: "shop" key: "b" range_end: "c"}`, `auth_user_change_password {name: "alice" hashedPassword: "bmV3"}`,
	} {
		w := shopWorld(t, true)
		w.expect(daemon, nil, `auth auth_user_grant_role {user: "root" role: "shop"}`, "auth "+change)
		before := w.state.Auth().Encode()
		w.reload()
		if !bytes.Equal(w.state.Auth().Encode(), before) {
			t.Errorf("a restart after %s changes the users or roles", change)
		}
	}
}

func TestEveryCommandOfALessorIsFenced(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	// The session has the index 1, so the claims are 2 and 3, and the grants have the indexes 4 and 6.
	w.expect(daemon, nil, `claim member: 1`, `claim member: 2 expected: 2`,
		`grant ID: 1 TTL: 9`, `revoke ID: 1`, `grant ID: 1 TTL: 9`, `put key: "a" lease: 1`)
	for range 2 {
		for _, claim := range []int{0, 2, 4} {
			w.expect(daemon, errs.ErrStaleClaim,
				fmt.Sprintf(`expire claim: %d leases {id: 1 grant_index: 6}`, claim),
				fmt.Sprintf(`checkpoint claim: %d leases {lease {id: 1 grant_index: 6} seconds: 1}`, claim),
				fmt.Sprintf(`claim member: 1 expected: %d`, claim), fmt.Sprintf(`claim member: 2 expected: %d`, claim))
		}
		w.reload()
	}
	for _, kind := range []logpb.Command_Kind{logpb.Command_LEASE_EXPIRE, logpb.Command_LEASE_EXPIRE_V2, logpb.Command_LEASE_CHECKPOINT} {
		w.expect(daemon, nil, `grant ID: 2 TTL: 9`)
		fences := []*logpb.LeaseFence{{Id: 1}, {Id: 1, GrantIndex: 4}, {Id: 1, GrantIndex: 7}, {Id: 3}, {Id: 2, GrantIndex: uint64(len(w.log))}}
		var request proto.Message = &logpb.LeaseExpire{Claim: 3, Leases: fences}
		if kind == logpb.Command_LEASE_CHECKPOINT {
			remaining := &logpb.LeaseCheckpoint{Claim: 3}
			for _, f := range fences {
				remaining.Leases = append(remaining.Leases, &logpb.LeaseCheckpoint_Remaining{Lease: f, Seconds: 1})
			}
			request = remaining
		}
		effects := w.do(kind, request)
		if len(effects.Leases) != 1 || effects.Leases[0].Id != 2 || effects.Deletes != 0 {
			t.Errorf("%v must change only lease 2:\n%s", kind, w.show(effects))
		}
	}
}

func TestAlarmsRefuseTheirKindsOfCommand(t *testing.T) {
	growing := []string{`put key: "a"`, `grant ID: 2 TTL: 5`, `txn failure {request_txn {success {request_put {key: "a"}}}}`}
	shrinking := []string{`delete key: "a"`, `txn success {request_delete_range {key: "a"}}`, `compact revision: 1`, `revoke ID: 1`, `expire`}
	for alarm, want := range map[string]struct{ growing, shrinking error }{
		"NOSPACE": {rpctypes.ErrGRPCNoSpace, nil},
		"CORRUPT": {rpctypes.ErrGRPCCorrupt, rpctypes.ErrGRPCCorrupt},
	} {
		w := openWorld(t, true, neverSweep)
		raise := "alarm action: ACTIVATE alarm: " + alarm
		lower := "alarm action: DEACTIVATE alarm: " + alarm
		w.expect(daemon, nil, `grant ID: 1 TTL: 5`, raise+" memberID: 1", raise+" memberID: 2", raise+" memberID: 2", lower+" memberID: 1")
		w.reload()
		w.expect(daemon, want.growing, growing...)
		w.expect(daemon, want.shrinking, shrinking...)
		w.expect(daemon, nil, `checkpoint`, `claim`, `auth auth_role_add {name: "r"}`, `gateway name: "g" lease: 9 ttl: 5`, lower+" memberID: 2")
		w.expect(daemon, nil, growing...)
	}
}

// The permission checks leave a malformed body to the apply functions, which must not apply its intact part.
func TestMalformedCommandsHaveNoEffect(t *testing.T) {
	w := shopWorld(t, true)
	w.expect(daemon, nil, `grant ID: 1 TTL: 5`, `put key: "a" lease: 1`)
	w.expectOutcome(errors.New("quartet: unknown command"), "the next kind", &logpb.Command{Kind: logpb.Command_Kind(len(logpb.Command_Kind_name))})
	malformed := errors.New("quartet: malformed command")
	for name, text := range map[string]string{
		"put": `key: "a"`, "delete": `key: "a"`, "txn": `success {request_put {key: "a"}}`, "revoke": `ID: 1`, "grant": `ID: 2 TTL: 5`,
		"compact": `revision: 1`, "alarm": `action: ACTIVATE alarm: NOSPACE`, "auth": `auth_disable {}`,
		"gateway": `name: "g" lease: 9 ttl: 5`, "expire": ``, "checkpoint": ``, "claim": ``,
	} {
		for _, kind := range append([]logpb.Command_Kind{kinds[name].kind}, variants[name]...) {
			c := &logpb.Command{Kind: kind, Body: append(w.body(kinds[name].request, text), 0xff), User: "alice", AuthRevision: auth.AnyRevision}
			if name == "compact" || name == "alarm" || name == "auth" {
				c.User = "root"
			}
			w.expectOutcome(malformed, name, c)
		}
	}
}

// An import can exceed the limit, and a revocation must still succeed.
func TestOversizedUsersAndRolesMayOnlyShrink(t *testing.T) {
	w := shopWorld(t, true)
	rules := w.state.Auth().WithMaps()
	rules.Roles["large"] = &authpb.Role{Name: make([]byte, 16<<20)}
	w.state.SetAuth(rules)
	w.expect(daemon, errors.New("quartet: users and roles would take more than 16 MiB"), `auth auth_role_add {name: "new"}`)
	w.expect(daemon, nil, `auth auth_user_change_password {name: "alice"}`, `auth auth_user_delete {name: "alice"}`)
}

// The other stores may permit the command, so this store must neither apply nor refuse it.
func TestFailedReadInAPermissionCheckStopsTheStore(t *testing.T) {
	w := shopWorld(t, true)
	must(t, w.rows.Append(engine.Row{Key: row.LeaseKey(1), Value: []byte{0xff}, Stamp: w.machine.View().Stamp}))
	revoke := &logpb.Command{Kind: logpb.Command_LEASE_REVOKE, Body: encode(&pb.LeaseRevokeRequest{ID: 1}), User: "alice", AuthRevision: auth.AnyRevision}
	w.append(&logpb.Batch{Session: 1, FirstSeq: w.next[1] + 1, Commands: []*logpb.Command{revoke}})
	_, err := w.machine.Apply(&consensuspb.DeliverResponse{Epoch: 1, ClusterId: 7, Entries: w.log[len(w.log)-1:]})
	if !errors.Is(err, engine.ErrCorrupt) {
		t.Error(err)
	}
}

// Without this row, the store would start with auth disabled.
func TestCorruptAuthSettingsStopTheStore(t *testing.T) {
	w := openWorld(t, true, neverSweep)
	must(t, w.rows.Append(engine.Row{Key: row.AuthKey(row.AuthHead, ""), Value: []byte{0xff}, Stamp: w.machine.View().Stamp}))
	_, err := apply.Load(w.state, w.machine.View())
	if !errors.Is(err, engine.ErrCorrupt) {
		t.Error(err)
	}
}
