package acceptance

import (
	"errors"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/harness"
	"github.com/quartet-kv/quartet/deploy/ports"
	"github.com/quartet-kv/quartet/services/clock"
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
	onFresh(t, harness.Options{Members: 1, Args: []string{"--metrics", "extensive"}}, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		w.must(w.put("a", ""))
		watchAs(t, tg, w.ctx, w.k("a"), nil, "")
		if _, err := tg.client.Get(w.ctx, "a"); err != nil { // it names its version
			t.Fatal(err)
		}
		w.must(w.put("b", ""), w.put("b", ""), w.del("a"), w.del("b"))
		for name, want := range map[string]float64{"etcd_mvcc_put_total": 3, "etcd_mvcc_delete_total": 2} {
			for series(t, tg.Endpoints()[0], name) != want { // it is counted after the answer
				if clock.Sleep(w.ctx, 20*time.Millisecond) != nil {
					t.Fatalf("%s is never %v", name, want)
				}
			}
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

// TestSeriesOfDaemons: those that run by themselves show the same, together.
func TestSeriesOfDaemons(t *testing.T) {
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
	onFresh(t, harness.Options{Members: 3}, func(t *testing.T, tg *target) {
		w := newWeb(t, tg)
		n, leader, err := tg.Leader(w.ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := tg.Kill(w.ctx, tg.Members()[n%3].Name); err != nil { // another one
			t.Fatal(err)
		}
		w.url = "http://" + leader
		for _, series := range betweenPeers {
			for matches := regexp.MustCompile(`(?m)^` + series).MatchString; ; {
				if matches(w.answer("/metrics")) {
					break
				}
				select {
				case <-time.After(20 * time.Millisecond):
				case <-w.ctx.Done():
					t.Fatalf("%s is missing", series)
				}
			}
		}
	}, harness.Compact, harness.Etcd37)
}

// series reads one number that an endpoint shows.
func series(t *testing.T, endpoint, name string) float64 {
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
		t.Fatalf("%s does not show %s", endpoint, name)
	}
	n, err := strconv.ParseFloat(string(found[1]), 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
