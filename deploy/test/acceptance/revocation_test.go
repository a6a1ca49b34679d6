package acceptance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// clientAs returns a client with the password of a user that add has created.
func (u *users) clientAs(name string) *clientv3.Client {
	u.t.Helper()
	return u.clientWith(clientv3.Config{Endpoints: u.tg.Endpoints(), Username: name, Password: name})
}

// clientWith returns a client that ends with the test.
func (u *users) clientWith(config clientv3.Config) *clientv3.Client {
	u.t.Helper()
	config.Logger = zap.NewNop()
	c, err := clientv3.New(config)
	u.must(c, err)
	u.t.Cleanup(func() { c.Close() })
	return c
}

// established returns a watch of clientv3 after its created response.
func (u *users) established(c *clientv3.Client, key string) clientv3.WatchChan {
	u.t.Helper()
	events := c.Watch(slowContext(u.t), key, clientv3.WithCreatedNotify())
	created := <-events
	u.must(nil, created.Err())
	return events
}

// write puts a key as root.
func (u *users) write(key string) {
	u.t.Helper()
	u.must(pb.NewKVClient(u.tg.conn).Put(u.ctx, &pb.PutRequest{Key: []byte(key)}))
}

func TestWatchersEndWithTheirAccess(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		var anonymous []clientv3.WatchChan
		for range 50 { // clientv3 can deadlock if it resumes several watchers and they are refused
			anonymous = append(anonymous, u.established(tg.client, "a"))
		}
		u.enable()
		u.write("a")
		checks := []func(){
			u.loseOnePermission(), u.loseTheLock(),
			u.loseAllPermissions("deleted", func(name string) { u.must(u.auth.UserDelete(u.ctx, &pb.AuthUserDeleteRequest{Name: name})) }),
			u.loseAllPermissions("no-role", func(name string) { u.must(u.auth.RoleDelete(u.ctx, &pb.AuthRoleDeleteRequest{Role: name})) }),
			u.loseAllPermissions("revoked", func(name string) {
				u.must(u.auth.UserRevokeRole(u.ctx, &pb.AuthUserRevokeRoleRequest{Name: name, Role: name}))
			}),
		}
		u.loseThePassword()
		checks = append(checks, u.loseOnePermissionOfClientv3()) // a stream does not move while users or roles are changing

		// Each watcher waits for its permission to return, so these waits overlap.
		for _, check := range checks {
			check()
		}
		for _, events := range anonymous {
			if r := <-events; !errors.Is(r.Err(), rpctypes.ErrUserEmpty) {
				t.Fatalf("an anonymous watcher gets %+v after auth was enabled", r)
			}
		}
	}, harness.Compact, harness.Split)
}

// rawWatch returns a stream with one watcher for each key.
func (u *users) rawWatch(ctx context.Context, conn *grpc.ClientConn, keys ...string) pb.Watch_WatchClient {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	u.must(stream, err)
	for _, key := range keys {
		u.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}))
		u.must(stream.Recv())
	}
	return stream
}

// observe returns an Observe call that has reported its first leader.
func (u *users) observe(name string) v3electionpb.Election_ObserveClient {
	leaders, err := v3electionpb.NewElectionClient(u.tg.conn).Observe(u.as(name), &v3electionpb.LeaderRequest{Name: []byte(name)})
	u.must(leaders, err)
	u.must(leaders.Recv())
	return leaders
}

// loseOnePermission checks that the other watcher of a stream does not notice that.
func (u *users) loseOnePermission() (check func()) {
	u.add("both", perm(authpb.Permission_READ, "a", ""), perm(authpb.Permission_READ, "b", ""))
	stream := u.rawWatch(u.as("both"), u.tg.conn, "a", "b")
	u.must(u.auth.RoleRevokePermission(u.ctx, &pb.AuthRoleRevokePermissionRequest{Role: "both", Key: []byte("a")}))
	u.must(pb.NewKVClient(u.tg.conn).Txn(u.ctx, &pb.TxnRequest{Success: ops(&pb.PutRequest{Key: []byte("a")}, &pb.PutRequest{Key: []byte("b")})}))
	return func() {
		kept, err := stream.Recv()
		if err != nil || kept.WatchId != 1 || len(kept.Events) != 1 {
			u.t.Fatalf("got %v, %v; want the event of the second watcher", kept, err)
		}
		canceled, err := stream.Recv()
		if err != nil || canceled.WatchId != 0 || !canceled.Canceled || canceled.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
			u.t.Fatalf("got %v, %v; want the cancellation of the first watcher", canceled, err)
		}
	}
}

// loseOnePermissionOfClientv3 checks that one watcher learns the reason, and that the other one continues.
func (u *users) loseOnePermissionOfClientv3() (check func()) {
	u.add("mixed", perm(authpb.Permission_READ, "c", ""), perm(authpb.Permission_READ, "d", ""))
	c := u.clientAs("mixed")
	lost := u.established(c, "c")
	kept := u.established(c, "d")
	u.must(u.auth.RoleRevokePermission(u.ctx, &pb.AuthRoleRevokePermissionRequest{Role: "mixed", Key: []byte("c")}))
	u.write("c")
	return func() {
		if r := <-lost; !strings.Contains(fmt.Sprint(r.Err()), rpctypes.ErrPermissionDenied.Error()) {
			u.t.Errorf("the watcher without its permission gets %+v", r)
		}
		u.write("d")
		if r := <-kept; len(r.Events) != 1 {
			u.t.Errorf("the other watcher gets %+v", r)
		}
	}
}

// loseTheLock checks that a waiting Lock reports the loss of its permission.
func (u *users) loseTheLock() (check func()) {
	kv := pb.NewKVClient(u.tg.conn)
	u.add("waiter", perm(authpb.Permission_READWRITE, "lock/", "lock0"))
	u.write("lock/holder")
	waiter := u.as("waiter")
	result := make(chan error, 1)
	go func() {
		result <- second(v3lockpb.NewLockClient(u.tg.conn).Lock(waiter, &v3lockpb.LockRequest{Name: []byte("lock")}))
	}()
	eventually(u.ctx, u.t, "the lock has a waiter", func() bool {
		keys, err := kv.Range(u.ctx, &pb.RangeRequest{Key: []byte("lock/"), RangeEnd: []byte("lock0")})
		return err == nil && keys.Count == 2
	})
	u.must(u.auth.RoleDelete(u.ctx, &pb.AuthRoleDeleteRequest{Role: "waiter"}))
	u.must(kv.DeleteRange(u.ctx, &pb.DeleteRangeRequest{Key: []byte("lock/holder")}))
	return func() {
		if got := outcome(<-result); got != noAccess {
			u.t.Errorf("the waiting Lock gets %s", got)
		}
	}
}

// loseThePassword checks that no kind of stream receives a write that follows a new password.
func (u *users) loseThePassword() {
	const name, leader = "leaked", "leaked/leader"
	u.add(name, perm(authpb.Permission_READ, name+"/", name+"0"))
	u.write(leader)
	events := u.established(u.clientAs(name), leader)
	result := make(chan clientv3.WatchResponse, 1)
	go func() { result <- nextResult(events) }() // clientv3 drops an error that is not read in time
	raw := u.rawWatch(u.as(name), u.tg.conn, leader)
	leaders := u.observe(name)
	u.must(u.auth.UserChangePassword(u.ctx, &pb.AuthUserChangePasswordRequest{Name: name, Password: "new"}))
	u.write(leader)
	if r := <-result; !errors.Is(r.Err(), rpctypes.ErrAuthFailed) {
		u.t.Errorf("clientv3 with the old password gets %+v", r)
	}
	for _, got := range []string{outcome(second(raw.Recv())), outcome(second(leaders.Recv()))} {
		if !strings.HasPrefix(got, "Unavailable") || !strings.HasSuffix(got, "log in again") {
			u.t.Errorf("a stream with the old token gets %s", got)
		}
	}
}

// loseAllPermissions checks that a watch of clientv3 and an Observe end with etcd's error after a change.
func (u *users) loseAllPermissions(name string, change func(name string)) (check func()) {
	leader := name + "/leader"
	u.add(name, perm(authpb.Permission_READ, name+"/", name+"0"))
	u.write(leader)
	events := u.established(u.clientAs(name), leader)
	leaders := u.observe(name)
	change(name)
	u.write(leader)
	return func() {
		if r := <-events; !errors.Is(r.Err(), rpctypes.ErrPermissionDenied) {
			u.t.Errorf("the watch of %s gets %+v", name, r)
		}
		r, err := leaders.Recv()
		if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			u.t.Errorf("Observe of %s gets %v, %v", name, r, err)
		}
	}
}

// nextResult returns the next response that is not a progress notification.
func nextResult(events clientv3.WatchChan) clientv3.WatchResponse {
	for r := range events {
		if !r.IsProgressNotify() {
			return r
		}
	}
	return clientv3.WatchResponse{}
}
