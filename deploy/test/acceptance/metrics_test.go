package acceptance

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// watched are the series that etcd's dashboard and alerts, and those of kubeadm and
// OpenShift, are made of.
var watched = []string{
	`etcd_server_has_leader`, `etcd_server_is_leader`, `etcd_server_is_learner`, `etcd_server_leader_changes_seen_total`,
	`etcd_server_proposals_committed_total`, `etcd_server_proposals_applied_total`, `etcd_server_proposals_pending`, `etcd_server_proposals_failed_total`,
	`etcd_server_quota_backend_bytes`, `etcd_server_id`, `etcd_server_version`, `etcd_server_go_version`, `etcd_cluster_version`,
	`etcd_server_slow_apply_total`, `etcd_server_slow_read_indexes_total`, `etcd_server_heartbeat_send_failures_total`, `etcd_mvcc_db_open_read_transactions`,
	`etcd_server_health_success`, `etcd_server_health_failures`,
	`etcd_disk_wal_fsync_duration_seconds_bucket`, `etcd_disk_backend_commit_duration_seconds_bucket`,
	`etcd_mvcc_db_total_size_in_bytes`, `etcd_mvcc_db_total_size_in_use_in_bytes`,
	`etcd_debugging_mvcc_keys_total`, `etcd_debugging_mvcc_watcher_total`, `etcd_debugging_mvcc_slow_watcher_total`, `etcd_debugging_mvcc_events_total`,
	`etcd_debugging_lease_granted_total`, `etcd_debugging_lease_revoked_total`, `etcd_debugging_lease_renewed_total`,
	`etcd_debugging_lease_ttl_total_bucket`, `etcd_debugging_server_lease_expired_total`,
	`etcd_network_client_grpc_received_bytes_total`, `etcd_network_client_grpc_sent_bytes_total`,
	`grpc_server_started_total`, `grpc_server_handled_total`, `grpc_server_handling_seconds_bucket`,
	`etcd_mvcc_range_total`, `etcd_mvcc_txn_total`, `etcd_server_read_indexes_failed_total`, `os_fd_used`, `os_fd_limit`,
	`process_resident_memory_bytes`, `process_open_fds`, `go_goroutines`,
}

// betweenPeers are those of members that have peers.
var betweenPeers = []string{
	`etcd_network_peer_round_trip_time_seconds_bucket{To="[0-9a-f]+",`, `etcd_network_peer_sent_bytes_total{To="[0-9a-f]+"`,
	`etcd_network_peer_received_bytes_total{From="[0-9a-f]+"`, `etcd_network_peer_sent_failures_total{To="[0-9a-f]+"`,
}

// labelled are series whose labels the queries name.
var labelled = []string{
	`etcd_server_client_requests_total{client_api_version="3.7",[^}]*type="unary"`,
	`grpc_server_started_total{[^}]*grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"`,
	`grpc_server_handled_total{[^}]*grpc_code="OK",grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"`,
	`grpc_server_handling_seconds_bucket{[^}]*grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"`,
}

func TestSeriesOfDashboards(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Args: []string{"--metrics", "extensive"}}, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		w.must(w.put("a", ""))
		watchAs(t, tg, w.ctx, w.k("a"), nil, "")
		if _, err := tg.client.Get(w.ctx, "a"); err != nil { // it names its version
			t.Fatal(err)
		}
		w.must(w.put("b", ""), w.put("b", ""), w.del("a"), w.del("b"))
		for name, want := range map[string]float64{"etcd_mvcc_put_total": 3, "etcd_mvcc_delete_total": 2} {
			w.waitSeries(name, want)
		}
		w.wantRangesAndTxnsCounted()
		w.waitSeries("etcd_server_read_indexes_failed_total", 0)
		if _, err := pb.NewMaintenanceClient(tg.conn).Alarm(w.ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 42, Alarm: pb.AlarmType_NOSPACE}); err != nil {
			t.Fatal(err)
		}
		w.waitSeries(`etcd_debugging_server_alarms{alarm_type="NOSPACE",[^}]*server_id="2a"}`, 1)
		if used, limit := series(t, tg.Endpoints()[0], "os_fd_used"), series(t, tg.Endpoints()[0], "os_fd_limit"); used < 3 || used >= limit {
			t.Errorf("%v file descriptors of %v", used, limit)
		}
		text := w.answer("/metrics")
		for _, name := range watched {
			if !regexp.MustCompile(`(?m)^` + name + `[{ ]`).MatchString(text) {
				t.Errorf("%s is missing", name)
			}
		}
		for _, series := range labelled {
			if !regexp.MustCompile(`(?m)^` + series).MatchString(text) {
				t.Errorf("%s is missing", series)
			}
		}
	}, harness.Compact, harness.Etcd37)
}

// wantRangesAndTxnsCounted: a range counts once, however it is asked for and however large it is; a
// transaction if it runs more than one operation.
func (w *web) wantRangesAndTxnsCounted() {
	w.t.Helper()
	w.must(w.put("large", strings.Repeat("v", 300<<10)))
	ranges, txns := series(w.t, w.tg.Endpoints()[0], "etcd_mvcc_range_total"), series(w.t, w.tg.Endpoints()[0], "etcd_mvcc_txn_total")
	for _, step := range []struct {
		req          any
		ranges, txns float64
	}{
		{w.get("a"), 1, 0},
		{&pb.RangeRequest{Key: w.k(""), RangeEnd: w.end()}, 1, 0},
		{&pb.TxnRequest{Success: ops(w.get("a"))}, 1, 0},
		{&pb.TxnRequest{Success: ops(w.get("a"), w.get("large"))}, 2, 1},
		{&pb.TxnRequest{Success: ops(&pb.TxnRequest{Success: ops(w.put("a", ""))}), Failure: ops(w.get("a"), w.get("b"))}, 0, 0},
		{&pb.TxnRequest{Success: ops(w.put("a", ""), &pb.TxnRequest{Success: ops(w.get("a"))})}, 1, 1},
	} {
		w.must(step.req)
		ranges, txns = ranges+step.ranges, txns+step.txns
		w.waitSeries("etcd_mvcc_range_total", ranges)
		w.waitSeries("etcd_mvcc_txn_total", txns)
	}
}

// waitSeries waits until a series has a value: much is counted after its answer.
func (w *web) waitSeries(name string, want float64) {
	w.t.Helper()
	for {
		got, shown := maybeSeries(w.t, strings.TrimPrefix(w.url, "http://"), name)
		if shown && got == want {
			return
		}
		if clock.Sleep(w.ctx, 100*time.Millisecond) != nil {
			w.t.Fatalf("%s is %v (shown: %t), want %v", name, got, shown, want)
		}
	}
}

// TestSeriesOfDaemons: those that run by themselves show the same, together.
func TestSeriesOfDaemons(t *testing.T) {
	t.Parallel()
	onFresh(t, one, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		text := w.answer("/metrics")
		for _, name := range []string{"leased-1", "stored-1", "consensusd-1"} {
			port, err := ports.Free(1)
			if err = errors.Join(err, tg.Kill(w.ctx, name), tg.RestartWith(name, "--metrics-listen="+ports.Loopback(port)), tg.WaitHealthy(w.ctx, name)); err != nil {
				t.Fatal(err)
			}
			w.url = "http://" + ports.Loopback(port)
			text += "\n" + w.answer("/metrics")
		}
		for _, name := range watched {
			if extensive := name == "grpc_server_handling_seconds_bucket"; !extensive && !regexp.MustCompile(`(?m)^`+name+`[{ ]`).MatchString(text) {
				t.Errorf("%s is missing", name)
			}
		}
	}, harness.Split)
}

func TestSeriesOfPeers(t *testing.T) {
	t.Parallel()
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		n, leader, err := tg.Leader(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		w.url = "http://" + leader
		active := func(peer int) string {
			t.Helper()
			local, err := tg.client.Status(w.ctx, leader)
			remote, remoteErr := tg.client.Status(w.ctx, tg.Endpoints()[peer%3])
			if err = errors.Join(err, remoteErr); err != nil {
				t.Fatal(err)
			}
			return fmt.Sprintf(`etcd_network_active_peers{Local="%x",Remote="%x"[^}]*}`, local.Header.MemberId, remote.Header.MemberId)
		}
		killed, other := active(n), active(n+1)
		w.waitSeries(killed, 1)
		if err := tg.Kill(w.ctx, tg.Members()[n%3].Name); err != nil { // another one
			t.Fatal(err)
		}
		w.waitSeries(killed, 0)
		w.waitSeries(other, 1)
		for _, series := range betweenPeers {
			shown := regexp.MustCompile(`(?m)^` + series)
			eventually(w.ctx, t, series+" is shown", func() bool { return shown.MatchString(w.answer("/metrics")) })
		}
	}, harness.Compact, harness.Etcd37)
}

// series reads one number that an endpoint shows.
func series(t *testing.T, endpoint, name string) float64 {
	t.Helper()
	n, shown := maybeSeries(t, endpoint, name)
	if !shown {
		t.Fatalf("%s does not show %s", endpoint, name)
	}
	return n
}

func maybeSeries(t *testing.T, endpoint, name string) (n float64, shown bool) {
	t.Helper()
	req, err := http.NewRequestWithContext(testContext(t), http.MethodGet, "http://"+endpoint+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(`(?m)^` + name + `(?:{[^}]*})? (\S+)$`).FindSubmatch(text)
	if found == nil {
		return 0, false
	}
	n, err = strconv.ParseFloat(string(found[1]), 64)
	if err != nil {
		t.Fatal(err)
	}
	return n, true
}
