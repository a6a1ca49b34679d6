package acceptance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// furnishedTTL, in seconds, outlasts the test, which may have to build three releases of etcd.
const furnishedTTL = 6000

// TestSnapshotsMoveBetweenEtcdAndQuartet saves a cluster with etcdctl and makes a
// new cluster of the file, with each side's tools.
func TestSnapshotsMoveBetweenEtcdAndQuartet(t *testing.T) {
	tier.Etcd.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	requireTargets(t, harness.Compact)
	for _, from := range []harness.Kind{harness.Compact, harness.Etcd34, harness.Etcd37} {
		t.Run("from "+string(from), func(t *testing.T) {
			tg := startFresh(t, harness.Options{Kind: from, Members: 1})
			file := filepath.Join(t.TempDir(), "snapshot.db")
			want := furnish(t, tg)
			run(t, "etcdctl", "--endpoints", tg.Endpoints()[0], "snapshot", "save", file)
			run(t, "etcdctl", "snapshot", "status", file)
			t.Run("to etcd", func(t *testing.T) { want.toEtcd(t, from, file) })
			quartet, err := current.bins.Of(t.Context(), harness.Compact)
			if err != nil {
				t.Fatal(err)
			}
			run(t, quartet, "snapshot", "inspect", file)
			t.Run("to compact, revisions kept", func(t *testing.T) {
				dir := t.TempDir()
				run(t, quartet, "snapshot", "restore", file, "--data-dir", filepath.Join(dir, "data", "m1"), "--bump-revision=0")
				got := startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Dir: dir})
				want.check(t, got, want.revision)
				// And on again, from a store that began with a snapshot.
				again := filepath.Join(t.TempDir(), "again.db")
				run(t, quartet, "snapshot", "save", again, "--endpoints", got.Endpoints()[0])
				run(t, "etcdctl", "snapshot", "status", again)
			})
			t.Run("to compact, revisions bumped", func(t *testing.T) {
				dir := t.TempDir()
				run(t, quartet, "snapshot", "restore", file, "--data-dir", filepath.Join(dir, "data", "m1"))
				got := startFresh(t, harness.Options{Kind: harness.Compact, Members: 1, Dir: dir})
				again := filepath.Join(t.TempDir(), "again.db")
				run(t, "etcdctl", "--endpoints", got.Endpoints()[0], "snapshot", "save", again)
				run(t, "etcdctl", "snapshot", "status", again)
				want.check(t, got, want.revision+1_000_000_000)
			})
			t.Run("to up, one store lost", func(t *testing.T) {
				dir := t.TempDir()
				data := filepath.Join(dir, "data", "quartet")
				run(t, quartet, "snapshot", "restore", file, "--data-dir", data, "--members", "3", "--bump-revision=0")
				if err := os.RemoveAll(filepath.Join(data, "m3", "store")); err != nil {
					t.Fatal(err)
				}
				got := startFresh(t, harness.Options{Kind: harness.Up, Dir: dir})
				want.check(t, got, want.revision)
				hashesAgree(t, got)
			})
			if from != harness.Compact {
				return
			}
			t.Run("from its directory to etcd", func(t *testing.T) {
				if err := tg.Terminate(patientContext(t), "m1"); err != nil {
					t.Fatal(err)
				}
				left := filepath.Join(t.TempDir(), "left.db")
				run(t, quartet, "store", "snapshot", left, "--data-dir", filepath.Join(tg.DataDir("m1"), "store"), "--engine", firstEngine())
				run(t, "etcdctl", "snapshot", "status", left)
				want.toEtcd(t, from, left)
			})
		})
	}
}

// hashesAgree waits until every member has the same keys.
func hashesAgree(t *testing.T, tg *target) {
	t.Helper()
	ctx := patientContext(t)
	for {
		seen := make(map[string]bool)
		for _, ep := range tg.Endpoints() {
			h, err := tg.client.HashKV(ctx, ep, 0)
			if ctx.Err() != nil {
				t.Fatalf("hashes %v, %v", seen, err)
			}
			if err == nil {
				seen[fmt.Sprint(h.Hash, h.HashRevision, h.CompactRevision)] = true
			} else {
				seen[err.Error()], seen["and"] = true, true
			}
		}
		if len(seen) == 1 {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// patientContext is for tests that start clusters, fill stores or wait for all members:
// a machine that does much else takes its time.
func patientContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*testWithin)
	t.Cleanup(cancel)
	return ctx
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "ETCDCTL_API=3")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", filepath.Base(program), strings.Join(args, " "), err, out)
	}
	return string(out)
}

// furnished is what a cluster held when it was saved.
type furnished struct {
	revision int64
	lease    clientv3.LeaseID
	now      string
	old      int64 // a revision that can be read
	then     string
}

// furnish writes keys with history, deletes, a compaction, a lease.
func furnish(t *testing.T, tg *target) furnished {
	t.Helper()
	ctx := patientContext(t)
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	f := furnished{lease: 4711}
	ok(pb.NewLeaseClient(tg.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(f.lease), TTL: furnishedTTL}))
	for i := range 60 {
		ok(tg.client.Put(ctx, fmt.Sprintf("key%02d", i%20), fmt.Sprintf("value %d", i)))
	}
	ok(tg.client.Put(ctx, "leased", "v", clientv3.WithLease(f.lease)))
	ok(tg.client.Put(ctx, "large", strings.Repeat("large", 100_000)))
	ok(tg.client.Txn(ctx).Then(clientv3.OpPut("txn1", "a"), clientv3.OpPut("txn2", "b"), clientv3.OpDelete("key03")).Commit())
	ok(tg.client.RoleAdd(ctx, "reader"))
	ok(tg.client.RoleGrantPermission(ctx, "reader", "key", "kez", clientv3.PermissionType(clientv3.PermRead)))
	ok(tg.client.UserAdd(ctx, "ann", "secret"))
	ok(tg.client.UserGrantRole(ctx, "ann", "reader"))
	now, err := tg.client.Get(ctx, "key00")
	ok(nil, err)
	ok(tg.client.Compact(ctx, now.Header.Revision-5, clientv3.WithCompactPhysical()))
	f.old = now.Header.Revision - 2
	ok(tg.client.Delete(ctx, "key1", clientv3.WithPrefix()))
	ok(tg.client.Put(ctx, "key00", "last"))
	f.now, f.revision = contents(t, tg, 0)
	f.then, _ = contents(t, tg, f.old)
	return f
}

func contents(t *testing.T, tg *target, revision int64) (all string, at int64) {
	t.Helper()
	resp, err := tg.client.Get(patientContext(t), "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
	if err != nil {
		t.Fatal(err)
	}
	for _, kv := range resp.Kvs {
		all += fmt.Sprintf("%s %d %d %d %d %.20q %d\n", kv.Key, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease, kv.Value, len(kv.Value))
	}
	return all, resp.Header.Revision
}

// toEtcd restores a snapshot for etcd 3.4. It also restores Quartet's snapshots for each later release.
func (f *furnished) toEtcd(t *testing.T, from harness.Kind, file string) {
	t.Helper()
	kinds := []harness.Kind{harness.Etcd34}
	if from.Quartet() {
		kinds = append(kinds, harness.Etcd35, harness.Etcd36, harness.Etcd37)
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			if err := restoreForEtcd(t, kind, file, filepath.Join(dir, "data", "m1")); err != nil {
				t.Fatal(err)
			}
			f.check(t, startFresh(t, harness.Options{Kind: kind, Members: 1, Dir: dir}), f.revision)
		})
	}
}

// restoreForEtcd restores a snapshot with the tool of the given release.
func restoreForEtcd(t *testing.T, kind harness.Kind, file, dir string) (err error) {
	t.Helper()
	if kind == harness.Etcd37 {
		const peer = "http://localhost:2380"
		return snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
			SnapshotPath: file, OutputDataDir: dir, Name: "m1", PeerURLs: []string{peer}, InitialCluster: "m1=" + peer,
		})
	}
	tool := "etcdctl"
	if kind != harness.Etcd34 {
		if tool, err = current.bins.Of(t.Context(), kind); err != nil {
			return err
		}
	}
	run(t, tool, "snapshot", "restore", file, "--data-dir", dir)
	return nil
}

func (f *furnished) check(t *testing.T, tg *target, revision int64) {
	t.Helper()
	ctx := patientContext(t)
	now, at := contents(t, tg, 0)
	if now != f.now || at != revision {
		t.Errorf("revision %d, want %d; keys\n%swant\n%s", at, revision, now, f.now)
	}
	if revision == f.revision {
		if then, _ := contents(t, tg, f.old); then != f.then {
			t.Errorf("at revision %d\n%swant\n%s", f.old, then, f.then)
		}
	} else if _, err := tg.client.Get(ctx, "key00", clientv3.WithRev(f.revision)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a revision of the old cluster: %v", err)
	}
	lease, err := tg.client.TimeToLive(ctx, f.lease, clientv3.WithAttachedKeys())
	if err != nil || lease.GrantedTTL != furnishedTTL || len(lease.Keys) != 1 {
		t.Errorf("lease %+v, %v", lease, err)
	}
	role, err := tg.client.RoleGet(ctx, "reader")
	if err != nil || len(role.Perm) != 1 || string(role.Perm[0].RangeEnd) != "kez" {
		t.Errorf("role %v, %v", role, err)
	}
	user, err := tg.client.UserGet(ctx, "ann")
	if err != nil || len(user.Roles) != 1 {
		t.Errorf("user %v, %v", user, err)
	}
	put, err := tg.client.Put(ctx, "new", "1")
	if err != nil || put.Header.Revision != revision+1 {
		t.Errorf("put: %v, %v; want revision %d", put, err, revision+1)
	}
	for range 2 {
		if _, err := tg.client.Put(ctx, "leased", "again", clientv3.WithLease(f.lease)); err != nil {
			t.Errorf("put with the lease: %v", err)
		}
	}
	if _, err := tg.client.Revoke(ctx, f.lease); err != nil {
		t.Error(err)
	}
	if gone, err := tg.client.Get(ctx, "leased"); err != nil || gone.Count != 0 {
		t.Errorf("a revoked lease's key: %v, %v", gone, err)
	}
}
