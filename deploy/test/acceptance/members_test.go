package acceptance

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// TestMemberErrors requests invalid changes of the membership, which must change nothing. The errors are etcd's.
func TestMemberErrors(t *testing.T) {
	onEach(t, func(t *testing.T, tg *target) {
		if !tg.Kind().Quartet() {
			t.Skip("etcd drops some of these requests at random")
		}
		ctx := testContext(t)
		cluster := pb.NewClusterClient(tg.conn)
		list := func() *pb.MemberListResponse {
			resp, err := cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			if err != nil {
				t.Fatal(err)
			}
			return resp
		}
		before := list()
		first, second := before.Members[0], before.Members[1]
		for _, c := range []struct {
			name string
			call func() error
			want string
		}{
			{"add without URLs", func() error { _, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{}); return err },
				"error InvalidArgument: etcdserver: given member URLs are invalid"},
			{"add a bad URL", func() error {
				_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"127.0.0.1:2380"}})
				return err
			}, "error InvalidArgument: etcdserver: given member URLs are invalid"},
			{"remove nobody", func() error { _, err := cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 7}); return err },
				"error NotFound: etcdserver: member not found"},
			{"update nobody", func() error {
				_, err := cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: 7, PeerURLs: []string{"http://127.0.0.1:1"}})
				return err
			}, "error NotFound: etcdserver: member not found"},
			{"update to another's URL", func() error {
				_, err := cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: first.ID, PeerURLs: second.PeerURLs})
				return err
			}, "error FailedPrecondition: etcdserver: Peer URLs already exists"},
			{"promote nobody", func() error { _, err := cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 7}); return err },
				"error NotFound: etcdserver: member not found"},
			{"promote a voter", func() error {
				_, err := cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: first.ID})
				return err
			}, "error FailedPrecondition: etcdserver: can only promote a learner member"},
		} {
			if got := showError(c.call()); got != c.want {
				t.Errorf("%s:\n got %s\nwant %s", c.name, got, c.want)
			}
		}
		for i, m := range list().Members {
			if was := before.Members[i]; m.ID != was.ID || m.IsLearner || !slices.Equal(m.PeerURLs, was.PeerURLs) {
				t.Errorf("member %v was %v", m, was)
			}
		}
	})
}

// writer puts one key after the other until it is stopped. It pauses between puts unless more waits for them.
// It repeats a put that fails, because on a slow machine an election may outlast a request.
type writer struct {
	end    context.CancelFunc
	ended  chan struct{}
	wrote  atomic.Int64
	wanted atomic.Int64          // the count up to which it does not pause
	failed atomic.Pointer[error] // the last one
}

// startWriter writes by a client of its own, which knows only these endpoints (all
// if none are given).
func startWriter(t *testing.T, tg *target, endpoints ...string) *writer {
	t.Helper()
	cl, err := tg.Client(endpoints...)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &writer{end: cancel, ended: make(chan struct{})}
	go func() {
		defer close(w.ended)
		defer cl.Close()
		for ctx.Err() == nil {
			if _, err := cl.Put(ctx, fmt.Sprintf("writer/%05d", w.wrote.Load()), "v"); err != nil {
				w.failed.Store(&err)
				continue
			}
			if w.wrote.Add(1) > w.wanted.Load() {
				time.Sleep(50 * time.Millisecond)
			}
		}
	}()
	t.Cleanup(w.stop)
	return w
}

func (w *writer) stop() {
	w.end()
	<-w.ended
}

// more waits until n more keys are written. The writer does not pause before the next put, so a fault that follows meets it.
func (w *writer) more(t *testing.T, n int64) {
	t.Helper()
	wanted := w.wrote.Load() + n
	w.wanted.Store(wanted)
	for begin := time.Now(); w.wrote.Load() < wanted; time.Sleep(time.Millisecond) {
		if time.Since(begin) > testWithin {
			t.Fatalf("%d of %d puts are missing after %v; the last failure: %v", wanted-w.wrote.Load(), n, testWithin, w.failed.Load())
		}
	}
}

// waitVoters waits until that many members have started as voters.
func waitVoters(t *testing.T, tg *target, n int) {
	t.Helper()
	ctx := testContext(t)
	for {
		list, err := tg.client.MemberList(ctx)
		if err != nil {
			t.Fatal(err)
		}
		started := 0
		for _, m := range list.Members {
			if m.Name != "" && !m.IsLearner {
				started++
			}
		}
		if started == n {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("%d of %d voters: %v", started, n, list.Members)
		}
	}
}

// TestMembersBeyondTheLog has one member join, and one return, when the log no
// longer has what they need: their stores are filled by others, and the leader has next
// to nothing to do with it.
func TestMembersBeyondTheLog(t *testing.T) {
	tier.Slow.Require(t)
	dependsOnEngine(t)
	t.Parallel()
	const values, valueBytes = 100, 128 << 10
	opts := harness.Options{Members: 3, Args: []string{"--log-lag-bytes=0", "--snapshot-catchup-entries=50"}}
	onFresh(t, opts, func(t *testing.T, tg *target) {
		if err := tg.Kill(testContext(t), "m3"); err != nil {
			t.Fatal(err)
		}
		for i := range values {
			if _, err := tg.client.Put(testContext(t), fmt.Sprintf("large/%d", i), strings.Repeat("v", valueBytes)); err != nil {
				t.Fatal(err)
			}
		}
		w := startWriter(t, tg, tg.Endpoints()[:2]...)
		for begin := time.Now(); logBegin(t, tg) < values+20; w.more(t, 40) {
			if time.Since(begin) > testWithin {
				t.Fatal("the log was not truncated")
			}
		}
		joined, err := tg.Grow(testContext(t), false)
		if err != nil {
			t.Fatal(err)
		}
		if err := tg.Restart("m3"); err != nil {
			t.Fatal(err)
		}
		waitVoters(t, tg, 4)
		w.more(t, 20)
		w.stop()
		for _, m := range []harness.Member{joined, tg.Members()[2]} {
			for begin := time.Now(); !strings.Contains(tg.Log(m.Name), "state transfer finished"); time.Sleep(20 * time.Millisecond) {
				if time.Since(begin) > testWithin {
					t.Fatalf("the store of %s was not filled", m.Name)
				}
			}
			waitHas(t, tg, m.Endpoint, w.wrote.Load())
		}
		copiedByFollowers(t, tg)
		if got := sentByLeader(t, tg, joined.Endpoint); got > values*valueBytes/4 {
			t.Errorf("the leader sent %.0f bytes to the new member, which got %d", got, values*valueBytes)
		}
	}, harness.Compact)
}

// sentByLeader is how many bytes the leader has sent to the member at an endpoint.
func sentByLeader(t *testing.T, tg *target, endpoint string) float64 {
	t.Helper()
	_, leader, err := tg.Leader(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	to := statusOf(t, tg.client, endpoint).Header.MemberId
	return series(t, leader, fmt.Sprintf(`etcd_network_peer_sent_bytes_total{[^}]*To="%x"[^}]*}`, to))
}

// copiedByFollowers expects that stores were filled, and the leader's member was not
// asked for it.
func copiedByFollowers(t *testing.T, tg *target) {
	t.Helper()
	_, leader, err := tg.Leader(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	copied := 0.0
	for _, m := range tg.Members() {
		bytes := series(t, m.Endpoint, "quartet_stored_exported_bytes_total")
		if copied += bytes; m.Endpoint == leader && bytes > 0 {
			t.Errorf("the leader's store gave %v bytes, though a follower could have", bytes)
		}
	}
	if copied == 0 {
		t.Error("no store gave anything")
	}
}

// logBegin is the first entry that any running member has.
func logBegin(t *testing.T, tg *target) uint64 {
	t.Helper()
	ctx := testContext(t)
	list, err := tg.client.MemberList(ctx)
	if err != nil {
		t.Fatal(err)
	}
	first := uint64(math.MaxUint64)
	for _, m := range list.Members {
		conn, err := dial(strings.TrimPrefix(m.PeerURLs[0], "http://"))
		if err != nil {
			t.Fatal(err)
		}
		if st, err := consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{}); err == nil {
			first = min(first, st.First)
		}
		conn.Close()
	}
	return first
}

// waitHas waits until the member at an endpoint has n keys of the writer itself.
func waitHas(t *testing.T, tg *target, endpoint string, n int64) {
	t.Helper()
	cl, err := tg.Client(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx := testContext(t)
	for {
		resp, err := cl.Get(ctx, "writer/", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
		if err == nil && resp.Count >= n {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			t.Fatalf("%s has %v of %d keys: %v", endpoint, resp, n, err)
		}
	}
}

// TestLostMembers replaces one that is lost with one command, and goes on with one of
// three when the others are lost for good.
func TestLostMembers(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		ctx := testContext(t)
		if err := tg.Kill(ctx, "m3"); err != nil {
			t.Fatal(err)
		}
		w := startWriter(t, tg, tg.Endpoints()[:2]...)
		w.more(t, 20)
		joined, err := tg.Grow(ctx, false)
		if err != nil {
			t.Fatal(err)
		}
		list, err := tg.client.MemberList(ctx)
		if err != nil {
			t.Fatal(err)
		}
		var url string
		for _, m := range list.Members {
			if m.Name == joined.Name || m.Name == "" {
				url = m.PeerURLs[0]
			}
		}
		// It has been added already, as if the command had been ended.
		if out, err := tg.Quartet(ctx, "member", "replace", "m3", "--with", joined.Name, "--peer-urls", url, "--endpoints", tg.Endpoints()[0]); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		waitVoters(t, tg, 3)
		w.more(t, 20)
		w.stop()
		for _, name := range []string{"m1", "m2", joined.Name} {
			if err := tg.Kill(ctx, name); err != nil {
				t.Fatal(err)
			}
		}
		// A quorum has each write; the furthest of the three has all.
		best, lastTerm, last := "", uint64(0), uint64(0)
		for _, name := range []string{"m1", "m2", joined.Name} {
			out, err := tg.Quartet(ctx, "log", "inspect", "--data-dir", tg.DataDir(name))
			if err != nil {
				t.Fatal(err)
			}
			var first, end, term uint64
			if _, err := fmt.Sscanf(out[strings.Index(out, "entries"):], "entries %d to %d, last term %d", &first, &end, &term); err != nil {
				t.Fatalf("%v in %s", err, out)
			}
			if term > lastTerm || term == lastTerm && end > last {
				best, lastTerm, last = name, term, end
			}
		}
		if _, err := tg.Quartet(ctx, "member", "recover", "--force-new-cluster", "--data-dir", tg.DataDir(best)); err != nil {
			t.Fatal(err)
		}
		if err := tg.Restart(best); err != nil {
			t.Fatal(err)
		}
		for _, m := range tg.Members() {
			if m.Name == best {
				waitHas(t, tg, m.Endpoint, w.wrote.Load())
			}
		}
	}, harness.Compact)
}

func TestMemberUpdate(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		ctx, moved := testContext(t), []string{"http://127.0.0.1:2"}
		added, err := tg.client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tg.client.MemberUpdate(ctx, added.Member.ID, moved); err != nil {
			t.Fatal(err)
		}
		list, err := tg.client.MemberList(ctx)
		if err != nil || !slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.ID == added.Member.ID && slices.Equal(m.PeerURLs, moved) }) {
			t.Errorf("%v, %v", list, err)
		}
	}, harness.Compact)
}
