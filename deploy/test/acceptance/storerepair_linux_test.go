package acceptance

import (
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestCorruptStoreRepairsItself(t *testing.T) {
	tier.Release.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	const keys = 40_000
	for _, kind := range requireTargets(t, harness.Compact, harness.Split) {
		victim := map[harness.Kind]string{harness.Compact: "m3", harness.Split: "stored-3"}[kind]
		onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
			s := newScene(t, tg)
			s.ctx = patientContext(t)
			noError(t, tg.Kill(s.ctx, victim))
			noError(t, tg.RestartWith(victim, "--scrub-interval=50ms", "--memory-budget=128MiB"))
			noError(t, tg.WaitReady(s.ctx))
			s.fillKeys(keys, 8, 2000)
			store := filepath.Join(tg.MemberDir("m3"), "store")
			eventually(s.ctx, t, "the first segment is complete", func() bool {
				segments, _ := filepath.Glob(filepath.Join(store, "*", "segments", "*.seg"))
				return len(segments) > 2
			})
			overwritePage(t, store, ".seg")
			eventually(s.ctx, t, "the status shows the repair, and the alarm is cleared", func() bool {
				s.must(s.put("during", "v"))
				s.must(s.get("during"))
				out, err := tg.Quartet(s.ctx, "status", "--endpoints", tg.Endpoints()[0])
				noError(t, err)
				return strings.Contains(unwrap(out), "repaired its store") && strings.Count(out, " healthy\n") == 3 && !hasAlarm(s.ctx, tg, pb.AlarmType_CORRUPT)
			})
			s.wantKeys("after the repair", keys+1, clientv3.OpGet(s.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly()))
		}, kind)
	}
}

func TestAlarmOfARemovedMemberClears(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		added, err := tg.client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
		noError(t, err)
		const stranger = 42
		for _, id := range []uint64{stranger, added.Member.ID} {
			_, err = pb.NewMaintenanceClient(tg.conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: id, Alarm: pb.AlarmType_NOSPACE})
			noError(t, err)
		}
		_, err = tg.client.MemberRemove(ctx, added.Member.ID)
		noError(t, err)
		eventually(ctx, t, "only the alarm of the ID that was never a member remains", func() bool {
			list, err := tg.client.AlarmList(ctx)
			return err == nil && len(list.Alarms) == 1 && list.Alarms[0].MemberID == stranger
		})
	}, harness.Compact)
}

func TestStatusExplainsTheOnlyFencedStore(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Args: []string{"--repairs-per-day=0"}}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		s.ctx = patientContext(t)
		s.fillKeys(100, 8, 256)
		noError(t, tg.Halt(s.ctx))
		overwritePage(t, filepath.Join(tg.DataDir("m1"), "store"), filepath.Join("segments", "MANIFEST"))
		noError(t, tg.Restart("m1"))
		eventually(s.ctx, t, "the status names the salvage", func() bool {
			out, err := tg.Quartet(s.ctx, "status", "--endpoints", tg.Endpoints()[0])
			if err != nil {
				out += err.Error()
			}
			if strings.Contains(out, "MANIFEST") {
				t.Fatalf("a caller who was not authenticated sees the cause: %s", out)
			}
			return strings.Contains(unwrap(out), "quartet store salvage")
		})
	}, harness.Compact)
}
