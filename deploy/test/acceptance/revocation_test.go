package acceptance

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// clientAs returns a client with the password of a user that add has created.
func (u *users) clientAs(name string) *clientv3.Client {
	u.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: u.tg.Endpoints(), Username: name, Password: name, Logger: zap.NewNop()})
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

func TestWatchersEndWithTheirPermission(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		u := newUsers(t, tg)
		anonymous := u.established(tg.client, "a")
		u.enable()
		u.write("a")
		if r := <-anonymous; !errors.Is(r.Err(), rpctypes.ErrUserEmpty) {
			t.Errorf("an anonymous watcher gets %+v after auth was enabled", r)
		}
		u.loseOnePermission()
		for i, change := range []func(name string){
			func(name string) { u.must(u.auth.UserDelete(u.ctx, &pb.AuthUserDeleteRequest{Name: name})) },
			func(name string) { u.must(u.auth.RoleDelete(u.ctx, &pb.AuthRoleDeleteRequest{Role: name})) },
			func(name string) {
				u.must(u.auth.UserRevokeRole(u.ctx, &pb.AuthUserRevokeRoleRequest{Name: name, Role: name}))
			},
		} {
			u.loseAllPermissions(fmt.Sprint("user", i), change)
		}
	}, harness.Compact, harness.Split)
}

// loseOnePermission checks that the other watcher of a stream notices neither that nor a new password.
func (u *users) loseOnePermission() {
	u.add("both", perm(authpb.Permission_READ, "a", ""), perm(authpb.Permission_READ, "b", ""))
	stream, err := pb.NewWatchClient(u.tg.conn).Watch(u.as("both"))
	u.must(stream, err)
	for _, key := range []string{"a", "b"} {
		u.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}))
		u.must(stream.Recv())
	}
	u.must(u.auth.UserChangePassword(u.ctx, &pb.AuthUserChangePasswordRequest{Name: "both", Password: "new"}))
	u.must(u.auth.RoleRevokePermission(u.ctx, &pb.AuthRoleRevokePermissionRequest{Role: "both", Key: []byte("a")}))
	u.write("a")
	u.write("b")
	canceled, err := stream.Recv()
	if err != nil || canceled.WatchId != 0 || !canceled.Canceled || canceled.CancelReason != rpctypes.ErrGRPCPermissionDenied.Error() {
		u.t.Fatalf("got %v, %v; want the cancellation of the first watcher", canceled, err)
	}
	kept, err := stream.Recv()
	if err != nil || kept.WatchId != 1 || len(kept.Events) != 1 {
		u.t.Fatalf("got %v, %v; want the event of the second watcher", kept, err)
	}
}

// loseAllPermissions checks that a watch of clientv3 and an Observe end with etcd's error after a change.
func (u *users) loseAllPermissions(name string, change func(name string)) {
	leader := name + "/leader"
	u.add(name, perm(authpb.Permission_READ, name+"/", name+"0"))
	u.write(leader)
	events := u.established(u.clientAs(name), leader)
	ctx, cancel := context.WithCancel(u.as(name))
	defer cancel()
	leaders, err := v3electionpb.NewElectionClient(u.tg.conn).Observe(ctx, &v3electionpb.LeaderRequest{Name: []byte(name)})
	u.must(leaders, err)
	u.must(leaders.Recv())
	change(name)
	u.write(leader)
	if r := <-events; !errors.Is(r.Err(), rpctypes.ErrPermissionDenied) {
		u.t.Errorf("the watch of %s gets %+v", name, r)
	}
	r, err := leaders.Recv()
	if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		u.t.Errorf("Observe of %s gets %v, %v", name, r, err)
	}
}
