package acceptance

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const errNoSpace = "error ResourceExhausted: etcdserver: mvcc: database space exceeded"

func TestAlarmRaisedByHand(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		m := pb.NewMaintenanceClient(tg.conn)
		alarm := func(action pb.AlarmRequest_AlarmAction, of pb.AlarmType) string {
			t.Helper()
			resp, err := m.Alarm(s.ctx, &pb.AlarmRequest{Action: action, MemberID: 42, Alarm: of})
			if err != nil {
				return showError(err)
			}
			if resp.Header.GetRevision() == 0 && !tg.has(alarmWithoutHeader) {
				t.Errorf("header %v", resp.Header)
			}
			var all []string
			for _, a := range resp.Alarms {
				all = append(all, fmt.Sprintf("%d %v", a.MemberID, a.Alarm))
			}
			return strings.Join(all, ", ")
		}
		want := func(got, want string) {
			t.Helper()
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		lower := func() { alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE) }
		defer lower()
		lease := s.grant(600)
		s.must(&pb.TxnRequest{Success: ops(s.put("a", "1"), &pb.PutRequest{Key: s.k("leased"), Lease: lease})})
		want(alarm(pb.AlarmRequest_GET, pb.AlarmType_NONE), "")
		want(alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE), "42 NOSPACE")
		want(alarm(pb.AlarmRequest_GET, pb.AlarmType_NONE), "42 NOSPACE")
		want(alarm(pb.AlarmRequest_GET, pb.AlarmType_CORRUPT), "")
		s.want("put", s.put("a", "2"), errNoSpace)
		s.want("grant", &pb.LeaseGrantRequest{TTL: 60}, errNoSpace)
		s.want("grant with a TTL that is too large", &pb.LeaseGrantRequest{TTL: 9_000_000_001}, errNoSpace)
		s.want("a put in a branch that is not chosen", &pb.TxnRequest{Failure: ops(s.put("a", "2"))}, errNoSpace)
		s.want("get", s.get("a"), "+1 [a=1(+1,+1,v1)] count 1")
		s.want("delete", s.del("a"), "+2 deleted 1")
		if err := keepAlive(s.ctx, s.lease, lease); err != nil {
			t.Errorf("keep-alive: %v", err)
		}
		s.want("revoke", &pb.LeaseRevokeRequest{ID: lease}, "+3")
		s.want("its key", s.get("leased"), "+3 [] count 0")
		s.must(&pb.CompactionRequest{Revision: s.base + 1})
		want(alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE), "42 NOSPACE")
		want(alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE), "")
		s.must(s.put("a", "2"))
	})
}

// TestQuota: beyond it writes are refused until what is not needed was deleted and
// compacted. etcd needs a defragmentation and a disarm as well. Quartet's alarm would clear
// itself, but stays long enough for the same procedure to work.
func TestQuota(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	opts := harness.Options{Members: 1, Args: []string{"--quota-backend-bytes", "16777216"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		value := strings.Repeat("v", 512<<10)
		var err error
		if tg.Kind().Quartet() { // writers are slowed down first
			for range 30 {
				if _, err := tg.client.Put(ctx, "k", value); err != nil {
					t.Fatal(err)
				}
			}
			for slow := 0; slow < 5; { // in a row, which a disk is not
				begun := time.Now()
				if _, err := tg.client.Put(ctx, "k", "small"); err != nil {
					t.Fatalf("puts were not slow before the quota: %v", err)
				}
				if slow++; time.Since(begun) < 20*time.Millisecond {
					slow = 0
				}
			}
		}
		for err == nil { // ends with the test's time at the latest
			_, err = tg.client.Put(ctx, "k", value)
		}
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatal(err)
		}
		alarms, err := tg.client.AlarmList(ctx)
		if err != nil || len(alarms.Alarms) != 1 || alarms.Alarms[0].Alarm != pb.AlarmType_NOSPACE {
			t.Errorf("alarms %v, %v", alarms, err)
		}
		status, err := tg.client.Status(ctx, tg.Endpoints()[0])
		if err != nil || !slices.ContainsFunc(status.Errors, func(s string) bool { return strings.Contains(s, "NOSPACE") }) {
			t.Errorf("status %v, %v", status, err)
		}
		now, err := tg.client.Get(ctx, "k")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tg.client.Compact(ctx, now.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
		if _, err := tg.client.Defragment(ctx, tg.Endpoints()[0]); err != nil {
			t.Fatal(err)
		}
		if disarmed, err := tg.client.AlarmDisarm(ctx, (*clientv3.AlarmMember)(alarms.Alarms[0])); err != nil || len(disarmed.Alarms) != 1 {
			t.Fatalf("disarm: %v, %v", disarmed, err)
		}
		if _, err := tg.client.Put(ctx, "k", "small"); err != nil {
			t.Errorf("put after the disarm: %v", err)
		}
	}, harness.Compact, harness.Etcd34, harness.Etcd37)
}

// TestFullDisk: a disk that has less left than the reserve is one that is full, before
// anything breaks. The alarm goes with the reason for it, though another process raised it.
func TestFullDisk(t *testing.T) {
	tier.Release.Require(t) // the alarm takes ten seconds to clear itself
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		ctx := patientContext(t)
		restart := func(reserve uint64) {
			t.Helper()
			if err := tg.Terminate(ctx, "m1"); err != nil {
				t.Fatal(err)
			}
			if err := tg.RestartWith("m1", fmt.Sprintf("--disk-reserve-bytes=%d", reserve)); err != nil {
				t.Fatal(err)
			}
			if err := tg.WaitReady(ctx); err != nil {
				t.Fatal(err)
			}
		}
		untilPut := func(want error) {
			t.Helper()
			eventually(ctx, t, fmt.Sprint("a put returns ", want), func() bool { return errors.Is(second(tg.client.Put(ctx, "k", "v")), want) })
		}
		disk, err := vfs.Default.GetDiskUsage(tg.Dir())
		if err != nil {
			t.Fatal(err)
		}
		untilPut(nil)
		restart(disk.TotalBytes)
		untilPut(rpctypes.ErrNoSpace)
		if _, err := tg.client.Delete(ctx, "k"); err != nil {
			t.Errorf("delete on a full disk: %v", err)
		}
		restart(0)
		listed, err := tg.client.AlarmList(ctx)
		if err != nil {
			t.Fatal(err)
		}
		untilPut(nil)
		for _, alarm := range listed.Alarms { // none if the restart outlasted the alarm
			if disarmed, err := tg.client.AlarmDisarm(ctx, (*clientv3.AlarmMember)(alarm)); err != nil || len(disarmed.Alarms) != 1 {
				t.Errorf("disarming an alarm that has cleared itself: %v, %v", disarmed, err)
			}
		}
	}, harness.Compact)
}

// TestHealthChecksFail: for an alarm, and without a leader.
func TestHealthChecksFail(t *testing.T) {
	t.Parallel() // it mostly waits
	onFresh(t, harness.Options{Members: 2}, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		soon := func(path, want string) {
			t.Helper()
			for end := time.Now().Add(resumeWithin); ; time.Sleep(50 * time.Millisecond) { // the pause between two looks
				out, _ := w.curl(path, "--max-time", "0.5", "--write-out", " %{http_code}").Output() // a read waits for the leader
				if got := strings.Join(strings.Fields(string(out)), " "); got == want {
					return
				} else if time.Now().After(end) {
					t.Fatalf("%s: %s, want %s", path, got, want)
				}
			}
		}
		alarm := func(action pb.AlarmRequest_AlarmAction, of pb.AlarmType) {
			t.Helper()
			if _, err := pb.NewMaintenanceClient(tg.conn).Alarm(w.ctx, &pb.AlarmRequest{Action: action, MemberID: 42, Alarm: of}); err != nil {
				t.Fatal(err)
			}
		}
		const well = `{"health":"true","reason":""} 200`
		alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)
		soon("/health", `{"health":"false","reason":"ALARM NOSPACE"} 503`)
		soon("/health?exclude=NOSPACE", well)
		soon("/readyz", "ok 200")
		alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE)
		alarm(pb.AlarmRequest_ACTIVATE, pb.AlarmType_CORRUPT)
		soon("/readyz/data_corruption", "[-]data_corruption failed: alarm activated: CORRUPT 503")
		alarm(pb.AlarmRequest_DEACTIVATE, pb.AlarmType_CORRUPT)
		soon("/health", well)
		if err := tg.Kill(w.ctx, tg.Members()[1].Name); err != nil {
			t.Fatal(err)
		}
		soon("/health", `{"health":"false","reason":"RAFT NO LEADER"} 503`)
		soon("/health?serializable=true", well)
		soon("/livez", "ok 200")
	}, harness.Compact, harness.Etcd37)
}

// Kubernetes puts compact_rev_key before each compaction. etcd refuses that put under NOSPACE.
func TestKubernetesCompactsUnderNoSpace(t *testing.T) {
	t.Parallel()
	opts := harness.Options{Members: 1, Args: []string{"--quota-backend-bytes", "1048576"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		const key = "compact_rev_key"
		ctx := patientContext(t)
		var err error
		for err == nil {
			_, err = tg.client.Put(ctx, "k", strings.Repeat("v", 300<<10))
		}
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatal(err)
		}
		claim := func(version int64, value string) (*clientv3.TxnResponse, error) {
			return tg.client.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), "=", version)).
				Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		}
		if _, err := claim(0, strings.Repeat("9", 21)); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("a value that is longer than a revision: %v", err)
		}
		var won *clientv3.TxnResponse
		eventually(ctx, t, "the gateway knows the member's protocol", func() bool {
			won, err = claim(0, "0")
			return !errors.Is(err, rpctypes.ErrNoSpace)
		})
		if err != nil || !won.Succeeded {
			t.Fatalf("the first API server got %v, %v", won, err)
		}
		lost, err := claim(0, "0")
		if err != nil || lost.Succeeded || lost.Responses[0].GetResponseRange().Kvs[0].Version != 1 {
			t.Fatalf("the second API server got %v, %v", lost, err)
		}
		if _, err := tg.client.Compact(ctx, won.Header.Revision); err != nil {
			t.Error(err)
		}
	}, harness.Compact)
}
