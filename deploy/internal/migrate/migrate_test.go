package migrate

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/datadir"
)

func TestMembersFromDifferentSnapshotsContinueTheSource(t *testing.T) {
	forEachSource(t, tier.Etcd, 3, func(f *fixture) {
		kept, revoked := f.grant(600), f.grant(700)
		f.put("kept", clientv3.WithLease(kept))
		f.put("revoked", clientv3.WithLease(revoked))
		f.put("deleted")
		first := f.start(0, nil).waitReady()
		f.do(f.client.Revoke(f.ctx, revoked))
		f.do(f.client.Txn(f.ctx).Then(clientv3.OpDelete("deleted"), clientv3.OpPut("a", "1"), clientv3.OpPut("b", "2")).Commit())
		second := f.start(1, nil).waitReady()
		f.grant(800)
		compacted := f.put("late", clientv3.WithLease(f.grant(900)))
		f.put("a")
		f.do(f.client.Compact(f.ctx, compacted))
		events := f.client.Watch(f.ctx, "a", clientv3.WithRev(compacted))
		revision, err := f.freeze()
		f.must(err)
		// The third migration starts from a snapshot that contains the alarm.
		a, b, c := first.wait(), second.wait(), f.start(2, nil).wait()
		if a != b || a != c || a.Revision != revision || a.Keys != 4 || a.Leases != 3 {
			f.Fatalf("got %+v, %+v and %+v, want equal results with revision %d, 4 keys and 3 leases", a, b, c, revision)
		}
		want := f.dump()
		f.switchOver()
		if got := f.dump(); got != want {
			f.Errorf("the new cluster has\n%s\nand the source had\n%s", got, want)
		}
		if _, err := f.client.Get(f.ctx, "a", clientv3.WithRev(compacted-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			f.Errorf("a read before the compact revision returned %v", err)
		}
		f.do(f.client.Get(f.ctx, "a", clientv3.WithRev(compacted)))
		f.put("a")
		var watched []int64
		for resp := range events {
			for _, e := range resp.Events {
				watched = append(watched, e.Kv.ModRevision)
			}
			if len(watched) >= 2 {
				break
			}
		}
		if want := []int64{revision, revision + 1}; !slices.Equal(watched, want) {
			f.Errorf("the watch returned the revisions %v, want %v", watched, want)
		}
	})
}

func TestMigrationSurvivesInterruptions(t *testing.T) {
	tier.Slow.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.put("first")
		interrupted := f.start(0, nil).waitReady()
		interrupted.stop()
		interrupted.waitFailure(context.Canceled)

		aborted := make(chan struct{})
		r := f.start(0, map[string]func(){
			"importing a snapshot":     f.compactPast,
			"the copy cannot continue": func() {},
			"the source is frozen":     func() { f.do(Unfreeze(f.ctx, f.client)); f.put("after the abort") },
			"the cut-over was aborted": func() { close(aborted) },
		}).waitReady()
		f.do(f.freeze())
		select {
		case <-aborted:
		case <-r.done:
			f.Fatalf("the migration ended with %v after an abort", r.err)
		}
		revision := f.put("last")
		f.do(f.freeze())
		if got := r.wait(); got.Revision != revision || got.Keys != 4 {
			f.Errorf("got %+v, want revision %d and 4 keys", got, revision)
		}
	})
}

func TestComparisonSurvivesACompaction(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.put("first")
		r := f.start(0, map[string]func(){"comparing the keys": f.compactPast}).waitReady()
		f.do(f.freeze())
		if got := r.wait(); got.Keys != 2 {
			f.Errorf("got %+v, want 2 keys", got)
		}
	})
}

// intercept makes later migrations call after with each successful response.
func (f *fixture) intercept(after func(response any)) {
	f.config.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, resp, conn, opts...)
			if err == nil {
				after(resp)
			}
			return err
		})}
}

// afterFinish makes the next migration call action once, when it has finished its store and read the alarms again.
func (f *fixture) afterFinish(action func()) {
	var once sync.Once
	f.intercept(func(response any) {
		_, alarms := response.(*pb.AlarmResponse)
		if _, err := os.Stat(filepath.Join(f.dirOf(0), datadir.UnfinishedMigration, install.LogDir)); alarms && err == nil {
			once.Do(action)
		}
	})
}

func TestNothingWrongIsPublished(t *testing.T) {
	tier.Slow.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.put("key")
		f.intercept(func(response any) {
			if r, ok := response.(*pb.RangeResponse); ok && len(r.Kvs) > 0 {
				r.Kvs[0].Version++
			}
		})
		f.start(0, nil).waitFailure(errDiffers)

		f.intercept(func(response any) {
			if r, ok := response.(*pb.TxnResponse); ok {
				r.Responses[0].GetResponseRange().Kvs = nil
			}
		})
		r := f.start(0, nil).waitReady()
		f.put("key")
		f.do(f.freeze())
		r.waitFailure(errDiffers)

		f.intercept(func(response any) {
			if r, ok := response.(*pb.RangeResponse); ok {
				r.Count++
			}
		})
		f.start(0, nil).waitFailure(errDiffers)

		var revision int64
		f.afterFinish(func() {
			f.do(Unfreeze(f.ctx, f.client))
			revision = f.put("between two cut-overs")
			f.do(f.freeze())
		})
		if got := f.start(0, nil).wait(); got.Revision != revision {
			f.Errorf("got revision %d, want %d", got.Revision, revision)
		}
	})
}

func TestMembersOfDifferentCutOversHaveDifferentClusterIDs(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.do(f.freeze())
		first := f.start(0, nil).wait()
		f.must(os.RemoveAll(f.dirOf(0)))
		f.do(Unfreeze(f.ctx, f.client))
		f.grant(600) // It changes no revision.
		f.do(f.freeze())
		if second := f.start(0, nil).wait(); first.ClusterID == second.ClusterID {
			f.Errorf("%+v and %+v have the same cluster ID", first, second)
		}
	})
}

func TestChangesOfAuthArrive(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 3, func(f *fixture) {
		f.do(f.client.UserAdd(f.ctx, "root", "secret"))
		f.do(f.client.RoleAdd(f.ctx, "root"))
		f.do(f.client.UserGrantRole(f.ctx, "root", "root"))
		f.do(f.client.AuthEnable(f.ctx))
		if _, err := f.freeze(); !errors.Is(err, rpctypes.ErrUserEmpty) {
			f.Fatalf("Freeze without a user returned %v", err)
		}
		f.login("root", "secret")
		f.put("not frozen")
		copying := make(chan struct{})
		first := f.start(0, map[string]func(){"copying the users": func() { close(copying) }}).waitReady()
		f.do(f.client.UserAdd(f.ctx, "app", "old"))
		f.do(f.client.UserGrantRole(f.ctx, "app", "root"))
		select {
		case <-copying:
		case <-first.done:
		}
		second, third := f.start(1, nil).waitReady(), f.start(2, nil).waitReady()
		f.do(f.client.UserChangePassword(f.ctx, "app", "new"))
		f.do(f.freeze())
		if a, b, c := first.wait(), second.wait(), third.wait(); a != b || a != c {
			f.Fatalf("got %+v, %+v and %+v, want equal results", a, b, c)
		}
		f.switchOver()
		f.put("with the client of the source")
		f.login("app", "new")
		f.put("with the new password")
		if _, err := f.client.Authenticate(f.ctx, "app", "old"); !errors.Is(err, rpctypes.ErrAuthFailed) {
			f.Errorf("the old password returned %v", err)
		}
	})
}

func TestFreezeStopsAllChanges(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		lease := f.grant(5)
		f.put("leased", clientv3.WithLease(lease))
		revision, err := f.freeze()
		f.must(err)
		errorOf := func(_ any, err error) error { return err }
		for name, err := range map[string]error{
			"put":     errorOf(f.client.Put(f.ctx, "k", "v")),
			"delete":  errorOf(f.client.Delete(f.ctx, "leased")),
			"txn":     errorOf(f.client.Txn(f.ctx).Then(clientv3.OpDelete("leased")).Commit()),
			"compact": errorOf(f.client.Compact(f.ctx, revision)),
			"grant":   errorOf(f.client.Grant(f.ctx, 5)),
			"revoke":  errorOf(f.client.Revoke(f.ctx, lease)),
		} {
			if !errors.Is(err, rpctypes.ErrCorrupt) {
				f.Errorf("%s returned %v", name, err)
			}
		}
		f.do(f.client.KeepAliveOnce(f.ctx, lease))
		health, err := http.Get("http://" + f.cluster.Endpoints()[0] + "/health")
		f.must(err)
		if health.Body.Close(); health.StatusCode != http.StatusServiceUnavailable {
			f.Errorf("/health returned %s", health.Status)
		}
		// No response shows that an expiry was refused, so the test lets twice the TTL pass.
		f.must(clock.Sleep(f.ctx, 10*time.Second))
		if got := f.start(0, nil).wait(); got.Revision != revision || got.Keys != 1 || got.Leases != 1 {
			f.Errorf("got %+v, want revision %d with the overdue lease and its key", got, revision)
		}
		events := f.client.Watch(f.ctx, "leased", clientv3.WithRev(revision+1))
		f.do(Unfreeze(f.ctx, f.client))
		if resp := <-events; len(resp.Events) != 1 {
			f.Errorf("the lease did not expire after the abort: %v", resp.Err())
		}
	})
}

func TestRealCorruptAlarmIsNoCutOver(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		r := f.start(0, nil).waitReady()
		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_CORRUPT}
		f.do(pb.NewMaintenanceClient(f.client.ActiveConnection()).Alarm(f.ctx, alarm))
		r.waitFailure(ErrCorrupt)
		if _, err := f.freeze(); !errors.Is(err, ErrCorrupt) {
			f.Errorf("Freeze returned %v", err)
		}
		wasFrozen, err := Unfreeze(f.ctx, f.client)
		f.must(err)
		alarms, err := f.client.AlarmList(f.ctx)
		f.must(err)
		if wasFrozen || len(alarms.Alarms) != 1 {
			f.Errorf("Unfreeze returned %v and left the alarms %v", wasFrozen, alarms.Alarms)
		}
	})
}

func TestMigrationOutlivesTheMemberThatItReads(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 3, func(f *fixture) {
		r := f.start(0, nil).waitReady()
		src, err := connect(f.ctx, f.config, slog.New(slog.DiscardHandler))
		f.must(err)
		defer src.close()
		lowest, err := src.lowestMember(f.ctx)
		f.must(err)
		f.must(f.cluster.Kill(f.ctx, f.cluster.Members()[slices.Index(f.cluster.Endpoints(), lowest.address)].Name))
		f.must(src.call(f.ctx, "put", func(ctx context.Context) error {
			_, err := f.client.Put(ctx, "key", "value")
			return err
		}))
		revision, err := f.freeze()
		f.must(err)
		if got := r.wait(); got.Revision != revision || got.Keys != 1 {
			f.Errorf("got %+v, want revision %d and 1 key", got, revision)
		}
	})
}

func TestFreezeOutlivesARestartOfTheSource(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.do(f.client.Compact(f.ctx, 1))
		f.do(f.freeze())
		f.must(f.cluster.Kill(f.ctx, "m1"))
		f.must(f.cluster.Launch(f.ctx))
		f.start(0, nil).wait()
		if _, err := f.client.Put(f.ctx, "key", "value"); !errors.Is(err, rpctypes.ErrCorrupt) {
			f.Errorf("a put returned %v", err)
		}
	})
}

func TestAnotherHistoryIsAnError(t *testing.T) {
	tier.Release.Require(t)
	forEachSource(t, tier.Etcd, 1, func(f *fixture) {
		f.put("key")
		r := f.start(0, nil).waitReady()
		f.must(f.cluster.Kill(f.ctx, "m1"))
		f.must(os.RemoveAll(f.cluster.DataDir("m1")))
		f.must(f.cluster.Launch(f.ctx))
		r.waitFailure(follow.ErrOtherHistory)
	})
}
