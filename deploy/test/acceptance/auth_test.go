package acceptance

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
)

// one is one endpoint of one member, so every call meets the same state. Its password hashes have the lowest cost.
var one = harness.Options{Members: 1, Gateways: 1, Env: []string{"ETCD_BCRYPT_COST=4", "QUARTET_GATEWAYD_BCRYPT_COST=4"}}

// slowContext is for tests that hash passwords, and call much.
func slowContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*testWithin)
	t.Cleanup(cancel)
	return ctx
}

// users is a target whose auth a test may turn on.
type users struct {
	t    *testing.T
	tg   *target
	auth pb.AuthClient
	ctx  context.Context // root's, once auth is on
}

func newUsers(t *testing.T, tg *target) *users {
	return &users{t: t, tg: tg, auth: pb.NewAuthClient(tg.conn), ctx: slowContext(t)}
}

func (u *users) must(_ any, err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatal(err)
	}
}

// add adds a user with a role of the same name, and its permissions.
func (u *users) add(name string, perms ...*authpb.Permission) {
	u.t.Helper()
	u.must(u.auth.UserAdd(u.ctx, &pb.AuthUserAddRequest{Name: name, Password: name}))
	u.must(u.auth.RoleAdd(u.ctx, &pb.AuthRoleAddRequest{Name: name}))
	for _, p := range perms {
		u.must(u.auth.RoleGrantPermission(u.ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: p}))
	}
	u.must(u.auth.UserGrantRole(u.ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
}

// as is a context with a fresh token.
func (u *users) as(name string) context.Context {
	u.t.Helper()
	resp, err := u.auth.Authenticate(u.ctx, &pb.AuthenticateRequest{Name: name, Password: name})
	if err != nil {
		u.t.Fatalf("authenticate %s: %v", name, err)
	}
	return metadata.AppendToOutgoingContext(slowContext(u.t), "token", resp.Token)
}

// enable turns auth on, with a root user; from then on ctx is root's.
func (u *users) enable() {
	u.t.Helper()
	u.add("root")
	u.must(u.auth.AuthEnable(u.ctx, &pb.AuthEnableRequest{}))
	u.ctx = u.as("root")
}

func perm(kind authpb.Permission_Type, key, end string) *authpb.Permission {
	return &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}
}

// outcome is "ok" or the error as it stands on the wire.
func outcome(err error) string {
	if err == nil || errors.Is(err, io.EOF) {
		return "ok"
	}
	return strings.TrimPrefix(showError(err), "error ")
}

// TestMethodsByRole calls every method as everybody: who may what must be as in
// etcd, to the letter of the refusal.
func TestMethodsByRole(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READWRITE, "a", "b"))
		u.enable()
		kv, lease := pb.NewKVClient(tg.conn), pb.NewLeaseClient(tg.conn)
		u.must(kv.Put(u.ctx, &pb.PutRequest{Key: []byte("b")}))
		u.must(lease.LeaseGrant(u.ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 600}))
		u.must(kv.Put(u.ctx, &pb.PutRequest{Key: []byte("b7"), Lease: 7}))
		callers := map[string]context.Context{"nobody": slowContext(t), "alice": u.as("alice"), "root": u.ctx}
		for _, m := range slices.Concat(dataByRole(tg.conn), locksByRole(tg.conn), clusterByRole(tg.conn), authByRole(tg.conn)) {
			for i, name := range []string{"nobody", "alice", "root"} {
				if m.want[i] == "" {
					continue
				}
				if got := outcome(m.call(callers[name])); got != m.want[i] {
					t.Errorf("%s as %s:\n got %s\nwant %s", m.name, name, got, m.want[i])
				}
			}
		}
	}, harness.Up, harness.Compact, harness.Etcd37)
}

type methodByRole struct {
	name string
	call func(context.Context) error
	want [3]string // of nobody, alice and root; "" is not asked
}

const (
	noUser   = "InvalidArgument: etcdserver: user name is empty"
	noAccess = "PermissionDenied: etcdserver: permission denied"
	badURLs  = "InvalidArgument: etcdserver: given member URLs are invalid"
)

var (
	everybody = [3]string{"ok", "ok", "ok"}
	named     = [3]string{noUser, "ok", "ok"}
	admins    = [3]string{noUser, noAccess, "ok"}
)

// adminsGet is for what only root may ask, and is told that it cannot be.
func adminsGet(text string) [3]string { return [3]string{noUser, noAccess, text} }

func dataByRole(conn *grpc.ClientConn) []methodByRole {
	key := []byte("b")
	kv, lease := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	return []methodByRole{
		{"Range", func(ctx context.Context) error { return second(kv.Range(ctx, &pb.RangeRequest{Key: key})) }, admins},
		{"Range of own key", func(ctx context.Context) error { return second(kv.Range(ctx, &pb.RangeRequest{Key: []byte("a1")})) }, named},
		{"serializable Range", func(ctx context.Context) error {
			return second(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true}))
		}, admins},
		{"RangeStream", func(ctx context.Context) error { return drain(kv.RangeStream(ctx, &pb.RangeRequest{Key: key})) }, admins},
		{"Put", func(ctx context.Context) error { return second(kv.Put(ctx, &pb.PutRequest{Key: key})) }, admins},
		{"Put of own key", func(ctx context.Context) error { return second(kv.Put(ctx, &pb.PutRequest{Key: []byte("a1")})) }, named},
		{"Put with a lease of others' keys", func(ctx context.Context) error {
			return second(kv.Put(ctx, &pb.PutRequest{Key: []byte("a1"), Lease: 7}))
		}, admins},
		{"DeleteRange", func(ctx context.Context) error { return second(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})) }, admins},
		{"Txn", func(ctx context.Context) error {
			return second(kv.Txn(ctx, &pb.TxnRequest{Success: ops(&pb.RangeRequest{Key: key})}))
		}, admins},
		{"empty Txn", func(ctx context.Context) error { return second(kv.Txn(ctx, &pb.TxnRequest{})) }, everybody},
		{"Compact", func(ctx context.Context) error { return second(kv.Compact(ctx, &pb.CompactionRequest{Revision: 1})) }, admins},
		{"LeaseGrant", func(ctx context.Context) error { return second(lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})) }, named},
		{"LeaseTimeToLive", func(ctx context.Context) error {
			return second(lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 7}))
		}, named},
		{"LeaseTimeToLive with keys", func(ctx context.Context) error {
			return second(lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 7, Keys: true}))
		}, admins},
		{"LeaseLeases", func(ctx context.Context) error { return second(lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})) }, admins},
		{"LeaseKeepAlive", func(ctx context.Context) error { return keepAlive(ctx, lease, 7) }, admins},
		{"LeaseRevoke", func(ctx context.Context) error { return second(lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 7})) }, admins},
	}
}

// locksByRole are refused as their inner calls are, without the code.
func locksByRole(conn *grpc.ClientConn) []methodByRole {
	name, inner := []byte("b"), [3]string{"Unknown: etcdserver: user name is empty", "Unknown: etcdserver: permission denied", "ok"}
	l, e := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
	var locked *v3lockpb.LockResponse
	var won *v3electionpb.CampaignResponse
	return []methodByRole{
		{"Lock", func(ctx context.Context) (err error) {
			locked, err = l.Lock(ctx, &v3lockpb.LockRequest{Name: name})
			return err
		}, inner},
		{"Unlock", func(ctx context.Context) error {
			return second(l.Unlock(ctx, &v3lockpb.UnlockRequest{Key: locked.GetKey()}))
		}, inner},
		{"Campaign", func(ctx context.Context) (err error) {
			won, err = e.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name})
			return err
		}, inner},
		{"Proclaim", func(ctx context.Context) error {
			return second(e.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: won.GetLeader()}))
		}, inner},
		{"Leader", func(ctx context.Context) error { return second(e.Leader(ctx, &v3electionpb.LeaderRequest{Name: name})) }, inner},
		{"Observe", func(ctx context.Context) error {
			stream, err := e.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
			if err == nil {
				if _, err = stream.Recv(); errors.Is(err, io.EOF) {
					return status.Error(codes.Unknown, "it ends")
				}
			}
			return err
		}, [3]string{"Unknown: it ends", "Unknown: it ends", "ok"}},
		{"Resign", func(ctx context.Context) error {
			return second(e.Resign(ctx, &v3electionpb.ResignRequest{Leader: won.GetLeader()}))
		}, inner},
	}
}

func clusterByRole(conn *grpc.ClientConn) []methodByRole {
	cluster, maintenance := pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn)
	return []methodByRole{
		{"MemberList", func(ctx context.Context) error { return second(cluster.MemberList(ctx, &pb.MemberListRequest{})) }, named},
		{"MemberRemove", func(ctx context.Context) error {
			return second(cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 99}))
		}, adminsGet("")},
		{"MemberAdd without URLs", func(ctx context.Context) error {
			return second(cluster.MemberAdd(ctx, &pb.MemberAddRequest{}))
		}, [3]string{badURLs, badURLs, badURLs}},
		{"MemberUpdate without URLs", func(ctx context.Context) error {
			return second(cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: 99}))
		}, adminsGet("NotFound: etcdserver: member not found")},
		{"MemberAdd", func(ctx context.Context) error {
			return second(cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}}))
		}, adminsGet("")},
		// An etcd may lose a change that comes right after another: root asks for one.
		{"MemberUpdate", func(ctx context.Context) error {
			return second(cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: 99, PeerURLs: []string{"http://127.0.0.1:1"}}))
		}, adminsGet("NotFound: etcdserver: member not found")},
		{"MemberPromote", func(ctx context.Context) error {
			return second(cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 99}))
		}, adminsGet("")},
		{"Status", func(ctx context.Context) error { return second(maintenance.Status(ctx, &pb.StatusRequest{})) }, named},
		{"Alarm", func(ctx context.Context) error { return second(maintenance.Alarm(ctx, &pb.AlarmRequest{})) }, named},
		{"Alarm to raise one", func(ctx context.Context) error {
			return second(maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}))
		}, admins},
		{"Alarm to lower one", func(ctx context.Context) error {
			return second(maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE}))
		}, admins},
		{"HashKV", func(ctx context.Context) error { return second(maintenance.HashKV(ctx, &pb.HashKVRequest{})) }, admins},
		{"Hash", func(ctx context.Context) error { return second(maintenance.Hash(ctx, &pb.HashRequest{})) }, admins},
		{"Defragment", func(ctx context.Context) error { return second(maintenance.Defragment(ctx, &pb.DefragmentRequest{})) }, admins},
		{"Snapshot", func(ctx context.Context) error { return drain(maintenance.Snapshot(ctx, &pb.SnapshotRequest{})) }, admins},
		{"MoveLeader", func(ctx context.Context) error {
			return second(maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: 99}))
		}, adminsGet("FailedPrecondition: etcdserver: bad leader transferee")},
		{"Downgrade", func(ctx context.Context) error {
			return second(maintenance.Downgrade(ctx, &pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: "3.6.0"}))
		}, admins},
	}
}

func authByRole(conn *grpc.ClientConn) []methodByRole {
	auth := pb.NewAuthClient(conn)
	return []methodByRole{
		{"AuthStatus", func(ctx context.Context) error { return second(auth.AuthStatus(ctx, &pb.AuthStatusRequest{})) }, everybody},
		{"AuthEnable", func(ctx context.Context) error { return second(auth.AuthEnable(ctx, &pb.AuthEnableRequest{})) }, admins},
		{"AuthDisable", func(ctx context.Context) error { return second(auth.AuthDisable(ctx, &pb.AuthDisableRequest{})) }, adminsGet("")},
		{"UserList", func(ctx context.Context) error { return second(auth.UserList(ctx, &pb.AuthUserListRequest{})) }, admins},
		{"UserGet", func(ctx context.Context) error {
			return second(auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: "root"}))
		}, admins},
		{"UserGet of oneself", func(ctx context.Context) error {
			return second(auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: "alice"}))
		}, named},
		{"UserAdd", func(ctx context.Context) error {
			return second(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "alice", Password: "x"}))
		}, adminsGet("FailedPrecondition: etcdserver: user name already exists")},
		{"UserDelete", func(ctx context.Context) error {
			return second(auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: "root"}))
		}, adminsGet("InvalidArgument: etcdserver: invalid auth management")},
		{"UserChangePassword", func(ctx context.Context) error {
			return second(auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "bob", Password: "x"}))
		}, adminsGet("FailedPrecondition: etcdserver: user name not found")},
		{"UserChangePassword of oneself", func(ctx context.Context) error {
			return second(auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "alice", Password: "x"}))
		}, adminsGet("")},
		{"UserGrantRole", func(ctx context.Context) error {
			return second(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "alice", Role: "bob"}))
		}, adminsGet("FailedPrecondition: etcdserver: role name not found")},
		{"UserRevokeRole", func(ctx context.Context) error {
			return second(auth.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}))
		}, adminsGet("InvalidArgument: etcdserver: invalid auth management")},
		{"RoleList", func(ctx context.Context) error { return second(auth.RoleList(ctx, &pb.AuthRoleListRequest{})) }, admins},
		{"RoleGet", func(ctx context.Context) error {
			return second(auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "root"}))
		}, admins},
		{"RoleGet of one's own", func(ctx context.Context) error {
			return second(auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "alice"}))
		}, named},
		{"RoleAdd", func(ctx context.Context) error {
			return second(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "alice"}))
		}, adminsGet("FailedPrecondition: etcdserver: role name already exists")},
		{"RoleGrantPermission", func(ctx context.Context) error {
			return second(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "bob", Perm: perm(authpb.Permission_READ, "b", "")}))
		}, adminsGet("FailedPrecondition: etcdserver: role name not found")},
		{"RoleRevokePermission", func(ctx context.Context) error {
			return second(auth.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: "alice", Key: []byte("b")}))
		}, adminsGet("FailedPrecondition: etcdserver: permission is not granted to the role")},
		{"RoleDelete", func(ctx context.Context) error {
			return second(auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: "root"}))
		}, adminsGet("InvalidArgument: etcdserver: invalid auth management")},
	}
}

func second[T any](_ T, err error) error { return err }

// drain reads a stream to its end.
func drain[T any](stream grpc.ServerStreamingClient[T], err error) error {
	for err == nil {
		_, err = stream.Recv()
	}
	return err
}

func keepAlive(ctx context.Context, c pb.LeaseClient, id int64) error {
	stream, err := c.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return second(stream.Recv())
}

// TestPermissionBypasses are ways around permissions that etcd once had, and the
// ranges that permissions cover.
func TestPermissionBypasses(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READ, "a", "b"), perm(authpb.Permission_READ, "b", "c"), perm(authpb.Permission_WRITE, "w", ""), perm(authpb.Permission_READ, "x", "\x00"))
		u.enable()
		kv := pb.NewKVClient(tg.conn)
		u.must(kv.Put(u.ctx, &pb.PutRequest{Key: []byte("w")}))
		alice := u.as("alice")
		nested := func(req any) *pb.TxnRequest { return &pb.TxnRequest{Success: ops(&pb.TxnRequest{Failure: ops(req)})} }
		for _, tt := range []struct {
			name string
			req  any
			want string
		}{
			{"range over two permissions", &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("c")}, "ok"},
			{"range beyond", &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("c0")}, noAccess},
			{"open range within one", &pb.RangeRequest{Key: []byte("y"), RangeEnd: []byte{0}}, "ok"},
			{"open range", &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}}, noAccess},
			{"write does not read", &pb.RangeRequest{Key: []byte("w")}, noAccess},
			{"put", &pb.PutRequest{Key: []byte("w")}, "ok"},
			{"put with prev_kv reads", &pb.PutRequest{Key: []byte("w"), PrevKv: true}, noAccess},
			{"delete with prev_kv reads", &pb.DeleteRangeRequest{Key: []byte("w"), PrevKv: true}, noAccess},
			{"compare reads", &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("w")}}}, noAccess},
			{"CVE-2026-33343: nested put", nested(&pb.PutRequest{Key: []byte("a")}), noAccess},
			{"CVE-2026-33343: nested range", nested(&pb.RangeRequest{Key: []byte("w")}), noAccess},
			{"nested put with prev_kv", nested(&pb.PutRequest{Key: []byte("w"), PrevKv: true}), noAccess},
			{"branch not taken", &pb.TxnRequest{Failure: ops(&pb.DeleteRangeRequest{Key: []byte("a")})}, noAccess},
		} {
			var err error
			switch r := tt.req.(type) {
			case *pb.RangeRequest:
				_, err = kv.Range(alice, r)
			case *pb.PutRequest:
				_, err = kv.Put(alice, r)
			case *pb.DeleteRangeRequest:
				_, err = kv.DeleteRange(alice, r)
			case *pb.TxnRequest:
				_, err = kv.Txn(alice, r)
			}
			if got := outcome(err); got != tt.want {
				t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
			}
		}
		watchAs(t, tg, alice, []byte("a"), []byte("b"), "")
		watchAs(t, tg, alice, []byte("w"), nil, "rpc error: code = PermissionDenied desc = etcdserver: permission denied")
		// GHSA-xg4h-6gfc-h4m8: from a key that may be read to the end.
		watchAs(t, tg, alice, []byte("a"), []byte{0}, "rpc error: code = PermissionDenied desc = etcdserver: permission denied")
		watchAs(t, tg, alice, nil, nil, "rpc error: code = PermissionDenied desc = etcdserver: permission denied")
		watchAs(t, tg, slowContext(t), []byte("a"), nil, "rpc error: code = InvalidArgument desc = etcdserver: user name is empty")
		watchAs(t, tg, metadata.AppendToOutgoingContext(slowContext(t), "token", "forged"), []byte("a"), nil, "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token")
		md, _ := metadata.FromOutgoingContext(alice)
		for _, header := range []http.Header{{"Sec-Websocket-Protocol": {"Bearer, " + md["token"][0]}}, {"Cookie": {"token=" + md["token"][0]}}, nil} {
			if got := watchOnWebsocket(t, tg, header); !strings.Contains(got, "created") || strings.Contains(got, "canceled") != (header == nil) {
				t.Errorf("websocket with %v: %s", header, got)
			}
		}
	}, harness.Up, harness.Compact, harness.Etcd37)
}

// TestNoWatchJoinsAnotherUsers19296: watchers of one gateway share events and readers of history, but
// no permission. Bob asks for the very watches that alice has, one synced and one catching up.
func TestNoWatchJoinsAnotherUsers19296(t *testing.T) {
	t.Parallel() // it mostly waits
	onFresh(t, one, func(t *testing.T, tg *target) {
		s, u := newScene(t, tg), newUsers(t, tg)
		s.must(s.put("alice", "1"), s.put("bob", "1"))
		u.add("alice", perm(authpb.Permission_READ, string(s.k("alice")), ""))
		u.add("bob", perm(authpb.Permission_READ, string(s.k("bob")), ""))
		u.enable()
		// Started again, the gateway has the past from a store.
		u.must(nil, errors.Join(tg.Kill(u.ctx, "gatewayd-1"), tg.Restart("gatewayd-1"), tg.WaitHealthy(slowContext(t), "gatewayd-1")))
		u.must(s.kv.Range(u.ctx, s.get("alice"), grpc.WaitForReady(true)))
		asAlice := u.as("alice")
		synced, behind, bob := s.watchWith(asAlice), s.watchWith(asAlice), s.watchWith(u.as("bob"))
		now, past := &pb.WatchCreateRequest{Key: s.k("alice")}, &pb.WatchCreateRequest{Key: s.k("alice"), StartRevision: s.base + 1}
		const denied = `id -1 +2 created canceled "rpc error: code = PermissionDenied desc = etcdserver: permission denied"`

		synced.create(now)
		synced.want("alice", "id 0 +2 created")
		bob.create(now)
		bob.want("bob", denied)

		u.must(nil, tg.Pause("stored-1")) // so that alice is still catching up when bob comes
		behind.create(past)
		behind.want("alice", "id 0 +2 created")
		bob.create(past)
		bob.create(&pb.WatchCreateRequest{Key: s.k("bob"), StartRevision: s.base + 1})
		bob.want("bob", denied, "id 0 +2 created")
		if n := series(t, tg.Endpoints()[0], "etcd_debugging_mvcc_slow_watcher_total"); n == 0 {
			t.Error("nobody is catching up")
		}
		u.must(nil, tg.Resume("stored-1"))

		u.must(s.kv.Put(u.ctx, s.put("alice", "2")))
		u.must(s.kv.Put(u.ctx, s.put("bob", "2")))
		synced.wantEvents("alice", []string{"PUT alice=2(+1,+3,v2)"})
		behind.wantEvents("alice, from the past", []string{"PUT alice=1(+1,+1,v1)", "PUT alice=2(+1,+3,v2)"})
		bob.wantEvents("bob", []string{"PUT bob=1(+2,+2,v1)", "PUT bob=2(+2,+4,v2)"})
		bob.wantQuiet("bob")
	}, harness.Split)
}

// watchOnWebsocket returns the first answer to a watch of the key a.
func watchOnWebsocket(t *testing.T, tg *target, header http.Header) string {
	t.Helper()
	c, _, err := new(websocket.Dialer).DialContext(testContext(t), "ws://"+tg.Endpoints()[0]+"/v3/watch", header)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sent := errors.Join(c.SetReadDeadline(time.Now().Add(testWithin)), c.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"YQ=="}}`)))
	_, text, err := c.ReadMessage()
	if err = errors.Join(sent, err); err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func watchAs(t *testing.T, tg *target, ctx context.Context, key, end []byte, want string) {
	t.Helper()
	stream, err := pb.NewWatchClient(tg.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key, RangeEnd: end}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		t.Fatal(err)
	}
	resp, err := stream.Recv()
	if err != nil {
		t.Fatalf("watch %q: %v", key, err)
	}
	if !resp.Created || resp.Canceled != (want != "") || resp.CancelReason != want {
		t.Errorf("watch %q to %q: %v, want %q", key, end, resp, want)
	}
}

// TestUserLife: what ends a token, and what a change does to those under way.
func TestUserLife(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		if got := outcome(second(u.auth.Authenticate(u.ctx, &pb.AuthenticateRequest{Name: "root"}))); got != "FailedPrecondition: etcdserver: authentication is not enabled" {
			t.Errorf("before it is enabled: %s", got)
		}
		if got := outcome(second(u.auth.AuthEnable(u.ctx, &pb.AuthEnableRequest{}))); got != "FailedPrecondition: etcdserver: root user does not exist" {
			t.Errorf("without root: %s", got)
		}
		u.add("alice", perm(authpb.Permission_READWRITE, "a", "b"))
		u.add("bob", perm(authpb.Permission_READWRITE, "a", "b"))
		u.enable()
		kv := pb.NewKVClient(tg.conn)
		put := func(ctx context.Context) string {
			return outcome(second(kv.Put(ctx, &pb.PutRequest{Key: []byte("a")})))
		}
		alice, bob := u.as("alice"), u.as("bob")
		if got := put(alice) + put(bob); got != "okok" {
			t.Fatal(got)
		}
		for _, wrong := range []*pb.AuthenticateRequest{{Name: "alice", Password: "bob"}, {Name: "nobody", Password: "x"}, {}} {
			if got := outcome(second(u.auth.Authenticate(slowContext(t), wrong))); got != "InvalidArgument: etcdserver: authentication failed, invalid user ID or password" {
				t.Errorf("authenticate %v: %s", wrong, got)
			}
		}
		u.must(u.auth.RoleRevokePermission(u.ctx, &pb.AuthRoleRevokePermissionRequest{Role: "alice", Key: []byte("a"), RangeEnd: []byte("b")}))
		if got := put(alice); got != noAccess {
			t.Errorf("after the permission was revoked: %s", got)
		}
		u.must(u.auth.UserGrantRole(u.ctx, &pb.AuthUserGrantRoleRequest{User: "alice", Role: "bob"}))
		if got := put(alice); got != "ok" {
			t.Errorf("with another role: %s", got)
		}
		const invalid = "Unauthenticated: etcdserver: invalid auth token"
		u.must(u.auth.UserChangePassword(u.ctx, &pb.AuthUserChangePasswordRequest{Name: "alice", Password: "new"}))
		if got := put(alice); got != invalid {
			t.Errorf("after another password: %s", got)
		}
		u.must(u.auth.UserDelete(u.ctx, &pb.AuthUserDeleteRequest{Name: "bob"}))
		if got := put(bob); got != invalid {
			t.Errorf("after the user was deleted: %s", got)
		}
		if got := outcome(second(u.auth.AuthStatus(bob, &pb.AuthStatusRequest{}))); got != invalid {
			t.Errorf("status with the token of a deleted user: %s", got)
		}
		status, err := u.auth.AuthStatus(slowContext(t), &pb.AuthStatusRequest{})
		if err != nil || !status.Enabled || status.AuthRevision != 16 {
			t.Errorf("status %v, %v", status, err)
		}
		u.must(u.auth.AuthDisable(u.ctx, &pb.AuthDisableRequest{}))
		if got := put(slowContext(t)); got != "ok" {
			t.Errorf("disabled: %s", got)
		}
	}, harness.Up, harness.Compact, harness.Etcd37)
}

// TestTokensHoldOnEveryEndpoint: clients spread their calls over all of them.
func TestTokensHoldOnEveryEndpoint(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READWRITE, "a", "b"))
		u.enable()
		alice := u.as("alice")
		for i, endpoint := range tg.Endpoints() {
			conn, err := dial(endpoint)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := pb.NewKVClient(conn).Put(alice, &pb.PutRequest{Key: []byte("a")}); err != nil {
				t.Errorf("endpoint %d: %v", i, err)
			}
			if _, err := pb.NewKVClient(conn).Put(slowContext(t), &pb.PutRequest{Key: []byte("a")}); outcome(err) != noUser {
				t.Errorf("endpoint %d without a token: %v", i, err)
			}
		}
	}, harness.Up, harness.Compact)
}

// TestJWTEndsWithItsAuthRevision, unlike a simple token.
func TestJWTEndsWithItsAuthRevision(t *testing.T) {
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte(strings.Repeat("s", 32)), 0o600); err != nil {
		t.Fatal(err)
	}
	onFresh(t, harness.Options{Members: 1, Args: []string{"--auth-token=jwt,sign-method=HS256,priv-key=" + secret}}, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.enable()
		kv, put := pb.NewKVClient(tg.conn), &pb.PutRequest{Key: []byte("a")}
		u.must(kv.Put(u.ctx, put))
		u.must(u.auth.RoleAdd(u.ctx, &pb.AuthRoleAddRequest{Name: "new"}))
		if _, err := kv.Put(u.ctx, put); outcome(err) != "InvalidArgument: etcdserver: revision of auth store is old" {
			t.Errorf("a token from before the change: %v", err)
		}
		u.must(kv.Put(u.as("root"), put))
	}, harness.Compact, harness.Etcd37)
}

// TestCachedReadsAskForPermission: only gateways that are processes of their own have a
// cache. This one is started again, after the token was given and while auth is on.
func TestCachedReadsAskForPermission(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READ, "a", "b"))
		u.enable()
		alice := u.as("alice")
		u.must(nil, errors.Join(tg.Kill(u.ctx, "gatewayd-1"), tg.Restart("gatewayd-1"), tg.WaitHealthy(slowContext(t), "gatewayd-1")))
		want := func(ctx context.Context, key, want string) {
			t.Helper()
			for _, serializable := range []bool{true, false} {
				_, err := pb.NewKVClient(tg.conn).Range(ctx, &pb.RangeRequest{Key: []byte(key), Serializable: serializable}, grpc.WaitForReady(true))
				if outcome(err) != want {
					t.Fatalf("%s, serializable %t: %s, want %s", key, serializable, outcome(err), want)
				}
			}
		}
		for hits := 0.0; hits == 0; hits = series(t, tg.Endpoints()[0], "etcd_grpc_proxy_cache_hits_total") {
			want(alice, "a", "ok")
		}
		series(t, tg.Endpoints()[0], "etcd_grpc_proxy_cache_bytes")
		series(t, tg.Endpoints()[0], "etcd_grpc_proxy_cache_lag_revisions")
		want(alice, "b", noAccess)
		want(slowContext(t), "a", noUser)
		u.must(u.auth.UserRevokeRole(u.ctx, &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: "alice"}))
		want(alice, "a", noAccess)
	}, harness.Split)
}

// TestRevocationOutrunsTheBus: what is revoked at one gateway is gone at another, whose bus
// is slow or stopped, for all that a gateway allows without a store.
func TestRevocationOutrunsTheBus(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READ, "a", "b"))
		u.must(pb.NewLeaseClient(tg.conn).LeaseGrant(u.ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 600}))
		u.must(pb.NewKVClient(tg.conn).Put(u.ctx, &pb.PutRequest{Key: []byte("a"), Lease: 7}))
		bus, addr := newBadBus(t, tg.address("nats"))
		bus.crawls.Store(true)
		port, err := ports.Free(1)
		u.must(nil, err)
		tg.addGateway(t, "behind", "--nats=nats://"+addr, "--client-listen="+ports.Loopback(port))
		conn, err := dial(ports.Loopback(port))
		u.must(nil, err)
		defer conn.Close()
		// gone makes a change between two calls, while the bus stands still.
		gone := func(call func() error, change func(), want string) {
			t.Helper()
			u.must(nil, call())
			u.must(nil, tg.Pause("nats"))
			change()
			if got := outcome(call()); !strings.Contains(got, want) {
				t.Errorf("%s, want %s", got, want)
			}
			u.must(nil, tg.Resume("nats"))
		}
		anybody := callsOfGateways(u.ctx, conn)
		u.must(nil, anybody["read"]())
		gone(anybody["watch"], u.enable, "user name is empty")
		alice := u.as("alice")
		calls := callsOfGateways(alice, conn)
		hits := func() float64 { return series(t, ports.Loopback(port), "etcd_grpc_proxy_cache_hits_total") }
		u.must(nil, calls["read"]())
		for _, state := range []string{"slow", "stopped"} {
			for name, call := range calls {
				for before := hits(); calls["read"]() != nil || hits() == before; { // until allowed, from memory
					u.must(nil, u.ctx.Err())
				}
				u.must(nil, call())
				if state == "stopped" {
					u.must(nil, tg.Pause("nats"))
				}
				u.must(u.auth.UserRevokeRole(u.ctx, &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: "alice"}))
				if got := outcome(call()); !strings.Contains(got, "permission denied") {
					t.Errorf("%s with a %s bus: %s", name, state, got)
				}
				u.must(nil, tg.Resume("nats"))
				u.must(u.auth.UserGrantRole(u.ctx, &pb.AuthUserGrantRoleRequest{User: "alice", Role: "alice"}))
			}
		}
		u.must(u.auth.UserGrantRole(u.ctx, &pb.AuthUserGrantRoleRequest{User: "alice", Role: "root"}))
		u.must(nil, calls["read"]())
		gone(func() error { return keepAlive(alice, pb.NewLeaseClient(conn), 7) }, func() {
			u.must(u.auth.UserRevokeRole(u.ctx, &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: "root"}))
		}, "permission denied")
		gone(func() error { return second(pb.NewKVClient(conn).Range(alice, &pb.RangeRequest{Key: []byte("a")})) }, func() {
			u.must(u.auth.UserChangePassword(u.ctx, &pb.AuthUserChangePasswordRequest{Name: "alice", Password: "another"}))
		}, "invalid auth token")
	}, harness.Split)
}

// callsOfGateways are those about the key a and the lease 7 whose permission no store checks.
func callsOfGateways(ctx context.Context, conn *grpc.ClientConn) map[string]func() error {
	return map[string]func() error{
		"read": func() error {
			_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true}, grpc.WaitForReady(true))
			return err
		},
		"keys of a lease": func() error {
			_, err := pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 7, Keys: true})
			return err
		},
		"watch": func() error {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			if err != nil {
				return err
			}
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}}) // Recv tells
			resp, err := stream.Recv()
			if resp.GetCanceled() {
				return errors.New(resp.CancelReason)
			}
			return err
		},
	}
}

// TestLocksAskForPermission: what a lock or an election does is its caller's doing.
func TestLocksAskForPermission(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("alice", perm(authpb.Permission_READWRITE, "a", "b"))
		u.enable()
		locks := v3lockpb.NewLockClient(tg.conn)
		alice := u.as("alice")
		locked, err := locks.Lock(alice, &v3lockpb.LockRequest{Name: []byte("a")})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := locks.Unlock(alice, &v3lockpb.UnlockRequest{Key: locked.Key}); err != nil {
			t.Error(err)
		}
		if _, err := locks.Lock(alice, &v3lockpb.LockRequest{Name: []byte("b")}); outcome(err) != "Unknown: etcdserver: permission denied" {
			t.Errorf("a lock among others' keys: %v", err)
		}
		if _, err := locks.Lock(slowContext(t), &v3lockpb.LockRequest{Name: []byte("a")}); outcome(err) != "Unknown: etcdserver: user name is empty" {
			t.Errorf("nobody's lock: %v", err)
		}
	}, harness.Up, harness.Compact, harness.Etcd37)
}

func TestRestartWithAuthOn(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		u.add("odd", perm(3, "a", "")) // a type that there is not
		u.enable()
		u.must(nil, tg.Halt(u.ctx))
		u.must(nil, tg.Launch(u.ctx))
		u.must(u.auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "root"}, grpc.WaitForReady(true)))
		if _, err := pb.NewKVClient(tg.conn).Range(u.as("odd"), &pb.RangeRequest{Key: []byte("a")}); status.Code(err) != codes.PermissionDenied {
			t.Errorf("a read: %v", err)
		}
	}, harness.Up, harness.Compact)
}
