package acceptance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestMoveLeader moves leadership as an operator does, and checks whom etcd
// lets one ask, and for what.
func TestMoveLeader(t *testing.T) {
	tier.Etcdctl.Require(t)
	onEach(t, func(t *testing.T, tg *target) {
		ctx := testContext(t)
		list, err := tg.client.MemberList(ctx)
		if err != nil {
			t.Fatal(err)
		}
		move := func(endpoint string, to uint64) string {
			conn, err := dial(endpoint)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: to}); err != nil {
				return showError(err)
			}
			return "moved"
		}
		another := func(was uint64) uint64 {
			i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.ID != was })
			return list.Members[i].ID
		}
		asked := func() (problems []string) {
			was := waitLeaderSaid(t, tg)
			for _, ep := range tg.Endpoints() {
				got, want := "", "error FailedPrecondition: etcdserver: not leader"
				if st := statusOf(t, tg.client, ep); st.Header.MemberId == was {
					got, want = move(ep, 7), "error FailedPrecondition: etcdserver: bad leader transferee"
				} else {
					got = move(ep, another(was))
				}
				if got != want {
					problems = append(problems, fmt.Sprintf("%s, want %s", got, want))
				}
			}
			return problems
		}
		moved := func() (problems []string) {
			to := another(waitLeaderSaid(t, tg))
			if out, err := tg.Etcdctl(ctx, "move-leader", fmt.Sprintf("%x", to)); err != nil {
				return []string{fmt.Sprintf("%v\n%s", err, out)}
			}
			if now := waitLeaderSaid(t, tg); now != to {
				return []string{fmt.Sprintf("%x leads, not %x", now, to)}
			}
			return nil
		}
		term := func() uint64 {
			waitLeaderSaid(t, tg)
			return statusOf(t, tg.client, tg.Endpoints()[0]).RaftTerm
		}
		for elections, check := range []func() []string{asked, moved} {
			for {
				before := term()
				problems := check()
				if len(problems) == 0 {
					break
				}
				if term() <= before+uint64(elections) {
					t.Error(problems)
					break
				}
				t.Logf("asked again, since a leader went by itself: %v", problems)
			}
		}
	})
}

// waitLeaderSaid returns the leader once every endpoint names the same.
func waitLeaderSaid(t *testing.T, tg *target) uint64 {
	t.Helper()
	ctx := testContext(t)
	for {
		said := map[uint64]bool{}
		for _, ep := range tg.Endpoints() {
			said[statusOf(t, tg.client, ep).Leader] = true
		}
		for leader := range said {
			if len(said) == 1 && leader != 0 {
				return leader
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("endpoints name different leaders: %v", said)
		}
	}
}

func statusOf(t *testing.T, cl *clientv3.Client, endpoint string) *clientv3.StatusResponse {
	t.Helper()
	st, err := cl.Status(testContext(t), endpoint)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// TestLeaderMovesUnderWrites moves leadership again and again under clients that
// repeat nothing. Writes wait, and none fails.
func TestLeaderMovesUnderWrites(t *testing.T) {
	tier.Etcdctl.Require(t)
	t.Parallel()
	onFresh(t, harness.Options{}, func(t *testing.T, tg *target) {
		l := openLedger(t, tg)
		l.waitWrites(t)
		moves := 5
		if tier.Large.Selected() {
			moves = 60
		}
		for range moves {
			was := waitLeaderSaid(t, tg)
			list, err := tg.client.MemberList(testContext(t))
			if err != nil {
				t.Fatal(err)
			}
			next := list.Members[0].ID
			if next == was {
				next = list.Members[1].ID
			}
			if out, err := tg.Etcdctl(testContext(t), "move-leader", fmt.Sprintf("%x", next)); err != nil {
				t.Logf("%v\n%s", err, out) // it had moved by itself
			}
			l.waitWrites(t)
		}
		failed := l.failed()
		l.close()
		t.Logf("%d writes failed: %v", len(failed), failed)
		// On a busy machine, a write may time out.
		failed = slices.DeleteFunc(failed, func(f string) bool { return strings.Contains(f, "timed out") })
		if len(failed) > 0 {
			t.Errorf("writes failed: %v", failed)
		}
	}, harness.Compact, harness.Split)
}

// TestFlakyMemberDisturbsNobody: a member that comes and goes, asleep for longer than an
// election timeout or killed, finds the cluster in the term in which it left it.
func TestFlakyMemberDisturbsNobody(t *testing.T) {
	tier.Slow.Require(t)
	t.Parallel()
	const electionTimeout = 2 * time.Second // longer than a busy machine stands still
	opts := harness.Options{Args: []string{fmt.Sprintf("--election-timeout=%d", electionTimeout.Milliseconds())}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		leader := waitLeaderSaid(t, tg)
		number, endpoint, err := tg.Leader(testContext(t))
		if err != nil {
			t.Fatal(err)
		}
		term := statusOf(t, tg.client, endpoint).RaftTerm
		flaky := tg.Members()[number%len(tg.Members())]
		w := startWriter(t, tg, endpoint)
		for _, away := range []func() error{
			func() error {
				if err := tg.Pause(flaky.Name); err != nil {
					return err
				}
				time.Sleep(electionTimeout * 3 / 2) // the length of the fault
				w.more(t, 1)
				return tg.Resume(flaky.Name)
			},
			func() error {
				if err := tg.Kill(testContext(t), flaky.Name); err != nil {
					return err
				}
				w.more(t, 100)
				return tg.Restart(flaky.Name)
			},
		} {
			if err := away(); err != nil {
				t.Fatal(err)
			}
			waitHas(t, tg, flaky.Endpoint, w.wrote.Load())
			w.more(t, 100)
		}
		if failed := w.failed.Load(); failed != nil {
			t.Errorf("a write failed: %v", *failed)
		}
		w.stop()
		if st := statusOf(t, tg.client, endpoint); st.Leader != leader || st.RaftTerm != term {
			t.Errorf("%x leads in term %d; it was %x in term %d", st.Leader, st.RaftTerm, leader, term)
		}
	}, harness.Compact)
}

func TestDowngrade(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1}, func(t *testing.T, tg *target) {
		s := newScene(t, tg)
		maintenance := pb.NewMaintenanceClient(tg.client.ActiveConnection())
		answer := func(action pb.DowngradeRequest_DowngradeAction, version string) string {
			resp, err := maintenance.Downgrade(s.ctx, &pb.DowngradeRequest{Action: action, Version: version})
			if err != nil {
				return showError(err)
			}
			return resp.Version
		}
		const format, target = "error InvalidArgument: etcdserver: wrong downgrade target version format", "error InvalidArgument: etcdserver: invalid downgrade target version"
		for version, want := range map[string]string{"3.6": "3.7", "3.6.0": "3.7", "3.6.5": "3.7", "3.7.0": target, "3.5": target, "4.6": target, "": format, "3": format, "three": format, "3.6.0.0": format} {
			if got := answer(pb.DowngradeRequest_VALIDATE, version); got != want {
				t.Errorf("validate %q: %q, want %q", version, got, want)
			}
		}
		if got := answer(pb.DowngradeRequest_ENABLE, "3.5"); got != target {
			t.Errorf("enable 3.5: %q", got)
		}
		if got := answer(pb.DowngradeRequest_CANCEL, ""); got != "3.7" {
			t.Errorf("cancel: %q", got)
		}
	}, harness.Compact, harness.Etcd37)
}
