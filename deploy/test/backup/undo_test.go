package backup

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/keysync"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestUndoCommand(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		f.startBackup()
		for i := range 140 {
			f.ok(f.client.Put(f.ctx, fmt.Sprint("/p/\x1b", i), "secret"))
		}
		var lease clientv3.LeaseID
		for i := range 3 {
			granted, err := f.client.Grant(f.ctx, 600)
			f.must(err)
			lease = granted.ID
			f.ok(f.client.Put(f.ctx, fmt.Sprint("/p/large", i), strings.Repeat("x", 1535<<10), clientv3.WithLease(lease)))
		}
		point, temp := toRevision(f.catchUp()), f.t.TempDir()
		f.ok(f.client.Revoke(f.ctx, lease))
		f.ok(f.client.Delete(f.ctx, "/p/", clientv3.WithPrefix()))
		for _, key := range []string{"/p/\x1b0", "/p/new", "/p0"} {
			f.ok(f.client.Put(f.ctx, key, "later"))
		}
		f.must(os.MkdirAll(temp+"/quartet-undo-1/temporary-undo-files", 0o700)) // as a killed run leaves it
		var prefix string
		check := func(succeeds bool, want string, flags ...string) {
			args := []string{"backup", "restore", "--from", f.target, "--prefix=" + prefix, "--temp-dir", temp, "--into", f.source.Endpoints()[0]}
			out, err := f.try(f.program, append(args, flags...)...)
			if (err == nil) != succeeds || !strings.Contains(out, want) || strings.Contains(out, "secret") || strings.Contains(out, "\x1b") {
				f.t.Fatalf("%v: %v, want %q:\n%s", flags, err, want, out)
			}
		}
		check(false, "not empty", point)
		prefix = "/p/"
		check(false, "requires --to-revision")
		check(false, "takes no --members", point, "--members=1")
		check(true, "141 to create, 1 to update, 1 to delete, 0 equal, 1 skipped", point, "--dry-run")
		check(true, fmt.Sprintf("--to-revision=%d reverts", f.catchUp()), point, "--dry-run")
		for _, name := range []string{"root", "shop"} {
			f.ok(f.client.UserAdd(f.ctx, name, "pw"))
			f.ok(f.client.RoleAdd(f.ctx, name))
			f.ok(f.client.UserGrantRole(f.ctx, name, name))
		}
		f.ok(f.client.RoleGrantPermission(f.ctx, "shop", "/p/", "/p0", clientv3.PermissionType(clientv3.PermReadWrite)))
		f.stopBackup()
		f.ok(f.client.AuthEnable(f.ctx))
		check(true, "141 to create", point, "--user=shop:pw")
		check(false, "add --force", point, "--user=shop:pw")
		check(true, "0 to create, 0 to update, 0 to delete, 142 equal", point, "--user=shop:pw", "--force")
		check(true, "cannot revert this undo", point, "--user=shop:pw", "--dry-run")
		f.must(os.Remove(temp)) // fails unless it is empty
	})
}

// The other cluster has the same ID in most cases, because it replaces the source with the same flags.
func TestUndoRefusesAnotherCluster(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		f.ok(f.client.Put(f.ctx, "/p/a", "backed up"))
		f.startBackup()
		f.ok(f.client.Put(f.ctx, "/p/b", "backed up"))
		f.catchUp()
		f.stopBackup()
		undoInto := func(c *harness.Cluster, flags ...string) (string, error) {
			args := []string{"backup", "restore", "--from", f.target, "--prefix=/p/", toRevision(2), "--into", c.Endpoints()[0]}
			return f.try(f.program, append(args, flags...)...)
		}
		refused := func(c *harness.Cluster, key, reason string) {
			f.t.Helper()
			client := f.connect(c, "", "")
			put, err := client.Put(f.ctx, key, "only here")
			f.must(err)
			out, undoErr := undoInto(c)
			after, err := client.Get(f.ctx, key)
			f.must(err)
			if undoErr == nil || !strings.Contains(out, reason) || !strings.Contains(out, "--force") || after.Header.Revision != put.Header.Revision {
				f.t.Fatalf("the undo ended with %v at revision %d, want %q:\n%s", undoErr, after.Header.Revision, reason, out)
			}
		}
		refused(f.startMember(f.source.Kind(), f.t.TempDir()), "/p/a", "newest chain is of another cluster")

		restartEmpty := func() {
			f.must(f.source.Kill(f.ctx, "m1"))
			f.must(os.RemoveAll(f.source.DataDir("m1")))
			f.must(f.source.Launch(f.ctx))
		}
		restartEmpty()
		refused(f.source, "/p/a", "the cluster is at revision 2")
		refused(f.source, "/q", `key "/p/a" of revision 2`)
		restartEmpty()
		f.ok(f.connect(f.source, "", "").Put(f.ctx, "/p/a", "backed up"))
		refused(f.source, "/p/b", `key "/p/b" of revision 3`)
		refused(f.source, "/p/c", "lacks the cluster's revision 4")
		if out, err := undoInto(f.source, "--force"); err != nil || !strings.Contains(out, `restored "/p/"`) {
			f.t.Fatalf("the forced undo ended with %v:\n%s", err, out)
		}
	})
}

// The twin has the backup's ID and revision, and shares all but its last write.
func TestUndoRefusesATwinCluster(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		fill := func(last string) {
			client := f.connect(f.source, "", "")
			for i := range 40 {
				f.ok(client.Put(f.ctx, fmt.Sprintf("/p/%02d", i), "shared"))
			}
			f.ok(client.Put(f.ctx, last, "only here"))
		}
		f.startBackup()
		f.catchUp()
		fill("/p/x")
		f.catchUp()
		f.stopBackup()
		f.must(f.source.Kill(f.ctx, "m1"))
		f.must(os.RemoveAll(f.source.DataDir("m1")))
		f.must(f.source.Launch(f.ctx))
		fill("/p/y")
		for _, point := range []int64{2, 42} {
			out, err := f.try(f.program, "backup", "restore", "--from", f.target, "--prefix=/p/", toRevision(point), "--into", f.source.Endpoints()[0])
			if err == nil || !strings.Contains(out, `key "/p/y" of revision 42`) {
				f.t.Fatalf("the undo to revision %d ended with %v:\n%s", point, err, out)
			}
		}
	})
}

func TestUndoContinuesPastLeasesThatTheUserMayNotUse(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		leases := map[string]clientv3.LeaseID{}
		for key, sharedWith := range map[string]string{"p1": "hidden", "p2": "readable", "p3": "p3"} {
			granted, err := f.client.Grant(f.ctx, 600)
			f.must(err)
			leases[key] = granted.ID
			f.ok(f.client.Put(f.ctx, sharedWith, "", clientv3.WithLease(granted.ID)))
		}
		for _, name := range []string{"root", "shop"} {
			f.ok(f.client.UserAdd(f.ctx, name, "pw"))
			f.ok(f.client.RoleAdd(f.ctx, name))
			f.ok(f.client.UserGrantRole(f.ctx, name, name))
		}
		f.ok(f.client.RoleGrantPermission(f.ctx, "shop", "p", "q", clientv3.PermissionType(clientv3.PermReadWrite)))
		f.ok(f.client.RoleGrantPermission(f.ctx, "shop", "readable", "", clientv3.PermissionType(clientv3.PermRead)))
		f.ok(f.client.AuthEnable(f.ctx))
		client, err := clientv3.New(clientConfig(f.source, "shop", "pw"))
		f.must(err)
		defer client.Close()
		state := func(each func(*mvccpb.KeyValue) error) (err error) {
			for i := 0; i < 5 && err == nil; i++ {
				key := fmt.Sprint("p", i)
				err = each(&mvccpb.KeyValue{Key: []byte(key), Value: []byte("old"), Lease: int64(leases[key])})
			}
			return err
		}
		var out strings.Builder
		u, err := keysync.BeginUndo(f.ctx, client, "p", &out)
		f.must(err)
		defer u.Close()
		f.ok(u.Plan(f.ctx, state, f.t.TempDir()))
		denied, want := 2, "p0=old p3=old p4=old "
		if f.source.Kind() == harness.Etcd34 { // etcd 3.4 does not check the other keys of a lease in a transaction
			denied, want = 0, "p0=old p1=old p2=old p3=old p4=old "
		}
		if err := u.Apply(f.ctx, state); (err == nil) != (denied == 0) || strings.Count(out.String(), "permission denied") != denied {
			f.t.Errorf("got %v, want %d denied keys:\n%s", err, denied, &out)
		}
		resp, err := client.Get(f.ctx, "p", clientv3.WithPrefix())
		f.must(err)
		var got []byte
		for _, kv := range resp.Kvs {
			got = fmt.Appendf(got, "%s=%s ", kv.Key, kv.Value)
		}
		if string(got) != want {
			f.t.Errorf("the prefix holds %s", got)
		}
	})
}

func TestUndoWithConflictsAndLostResponses(t *testing.T) {
	tier.Release.Require(t)
	onEachSource(t, func(f *fixture) {
		config, lose := clientConfig(f.source, "", ""), false
		config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(
			func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
				err := invoke(ctx, method, req, resp, conn, o...)
				if strings.HasSuffix(method, "/Txn") {
					if lose = !lose; lose {
						return rpctypes.ErrGRPCTimeout
					}
				}
				return err
			}))
		client, err := clientv3.New(config)
		f.must(err)
		defer client.Close()
		state := func(each func(*mvccpb.KeyValue) error) (err error) {
			for i := 0; i < 3 && err == nil; i++ {
				err = each(&mvccpb.KeyValue{Key: fmt.Append(nil, "p", i), Value: []byte("old")})
			}
			return err
		}
		f.ok(f.client.Put(f.ctx, "p2", "old"))
		f.ok(f.client.Put(f.ctx, "p3", "mistake"))
		var out strings.Builder
		u, err := keysync.BeginUndo(f.ctx, client, "p", &out)
		f.must(err)
		defer u.Close()
		f.ok(f.client.Put(f.ctx, "other", ""))
		f.ok(f.client.Compact(f.ctx, u.Before+1))
		f.ok(u.Plan(f.ctx, state, f.t.TempDir()))
		f.ok(f.client.Put(f.ctx, "p1", "kept"))
		f.ok(f.client.Delete(f.ctx, "p2"))
		f.ok(f.client.Put(f.ctx, "p4", "kept"))
		if err := u.Apply(f.ctx, state); err == nil || strings.Count(out.String(), "conflict") != 3 {
			f.t.Errorf("got %v, want 3 conflicts:\n%s", err, &out)
		}
		resp, err := f.client.Get(f.ctx, "p", clientv3.WithPrefix())
		f.must(err)
		var got []byte
		for _, kv := range resp.Kvs {
			got = fmt.Appendf(got, "%s=%s ", kv.Key, kv.Value)
		}
		if string(got) != "p0=old p1=kept p4=kept " {
			f.t.Errorf("the prefix holds %s", got)
		}
	})
}
