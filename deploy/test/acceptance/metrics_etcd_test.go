package acceptance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// listedAsAbsent reports whether the compatibility page lists a metric of etcd as absent.
func listedAsAbsent(t *testing.T, name string) bool {
	page, err := os.ReadFile("../../../docs/reference/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^[|] `(etcd_[a-z_]+)").FindAllStringSubmatch(string(page), -1)
	return slices.ContainsFunc(rows, func(row []string) bool { return strings.HasPrefix(name, row[1]) })
}

// countsAfterWorkload are series that have the same value in etcd and in Quartet after metricsWorkload.
// The value of a histogram is its count.
var countsAfterWorkload = map[string]float64{
	`etcd_mvcc_put_total{}`:                          4,
	`etcd_mvcc_delete_total{}`:                       1,
	`etcd_mvcc_hash_duration_seconds{}`:              1,
	`etcd_mvcc_hash_rev_duration_seconds{}`:          1,
	`etcd_disk_backend_defrag_duration_seconds{}`:    1,
	`etcd_disk_backend_snapshot_duration_seconds{}`:  1,
	`etcd_disk_defrag_inflight{}`:                    0,
	`etcd_server_snapshot_apply_in_progress_total{}`: 0,
	`etcd_server_is_leader{}`:                        1,
	`etcd_debugging_mvcc_keys_total{}`:               3,

	`etcd_debugging_mvcc_db_compaction_total_duration_milliseconds{}`:    1,
	`etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds{}`: 1,

	`etcd_server_learner_promote_failures{Reason=membership: ID not found}`: 1,
	`etcd_server_apply_duration_seconds{op=Put,success=true,version=v3}`:    2,
	`etcd_server_apply_duration_seconds{op=Put,success=false,version=v3}`:   1,
	`etcd_server_range_duration_seconds{success=false}`:                     1,
	`etcd_server_request_duration_seconds{success=false,type=Range}`:        1,
	`etcd_server_request_duration_seconds{success=true,type=Put}`:           3,
	`etcd_server_request_duration_seconds{success=true,type=DeleteRange}`:   1,
	`etcd_server_request_duration_seconds{success=true,type=Txn}`:           1,
	`etcd_server_request_duration_seconds{success=true,type=ReadonlyTxn}`:   1,
	`etcd_server_request_duration_seconds{success=true,type=Compaction}`:    1,
	`etcd_server_request_duration_seconds{success=true,type=LeaseGrant}`:    1,
	`etcd_server_request_duration_seconds{success=true,type=AuthRoleAdd}`:   1,

	`grpc_server_msg_received_total{grpc_method=Put,grpc_service=etcdserverpb.KV,grpc_type=unary}`:                     3,
	`grpc_server_msg_sent_total{grpc_method=Txn,grpc_service=etcdserverpb.KV,grpc_type=unary}`:                         2,
	`grpc_server_msg_received_total{grpc_method=Watch,grpc_service=etcdserverpb.Watch,grpc_type=bidi_stream}`:          1,
	`grpc_server_msg_sent_total{grpc_method=Watch,grpc_service=etcdserverpb.Watch,grpc_type=bidi_stream}`:              2,
	`grpc_server_handling_seconds{grpc_method=Snapshot,grpc_service=etcdserverpb.Maintenance,grpc_type=server_stream}`: 1,
}

var extensiveMetrics = []string{"--metrics", "extensive"}

func TestMetricsCountAsInEtcd(t *testing.T) {
	dependsOnEngine(t)
	t.Parallel()
	onFresh(t, harness.Options{Members: 1, Args: extensiveMetrics}, func(t *testing.T, tg *target) {
		endpoint := tg.Endpoints()[0]
		metricsWorkload(t, tg, endpoint)
		waitMetrics(t, endpoint, func(got families) (err error) {
			values := got.values()
			for series, want := range countsAfterWorkload {
				if value, ok := values[series]; !ok || value != want {
					err = errors.Join(err, fmt.Errorf("%s is %v (present: %t), want %v", series, value, ok, want))
				}
			}
			for _, series := range []string{
				"etcd_debugging_mvcc_db_compaction_last{}", "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds{}",
				"etcd_disk_wal_write_bytes_total{}", "etcd_disk_wal_write_duration_seconds{}", "etcd_disk_wal_fsync_duration_seconds{}",
			} {
				if values[series] == 0 {
					err = errors.Join(err, fmt.Errorf("%s is 0 or missing", series))
				}
			}
			return err
		})
	}, harness.Compact, harness.Etcd37)
}

// TestMetricFamiliesMatchEtcd compares the leaders of clusters that have served the same workload and
// then lost a follower.
func TestMetricFamiliesMatchEtcd(t *testing.T) {
	tier.Etcd.Require(t)
	requireTargets(t, harness.Compact)
	t.Parallel()
	start := func(t *testing.T, kind harness.Kind) (leader string) {
		tg, ctx := startFresh(t, harness.Options{Kind: kind, Members: 3, Args: extensiveMetrics}), testContext(t)
		n, leader, err := tg.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		metricsWorkload(t, tg, leader)
		if err := tg.Kill(ctx, tg.Members()[n%3].Name); err != nil { // n counts from 1
			t.Fatal(err)
		}
		waitMetrics(t, leader, func(got families) error {
			for _, name := range []string{"etcd_network_disconnected_peers_total", "etcd_network_peer_sent_failures_total", "etcd_network_peer_round_trip_time_seconds"} {
				if !slices.ContainsFunc(got[name].GetMetric(), func(m *dto.Metric) bool { return sampleValue(m) > 0 }) {
					return fmt.Errorf("%s has counted nothing", name)
				}
			}
			return nil
		})
		return leader
	}
	ours := scrapeFamilies(t, start(t, harness.Compact))
	for _, kind := range []harness.Kind{harness.Etcd37, harness.Etcd34} {
		t.Run(string(kind), func(t *testing.T) {
			for name, theirs := range scrapeFamilies(t, start(t, kind)) {
				absent := listedAsAbsent(t, name)
				switch {
				case strings.HasPrefix(name, "go_"): // these depend on the versions of Go and of the client library
				case ours[name] == nil && !absent && (kind == harness.Etcd37 || !strings.HasPrefix(name, "etcd_debugging_")):
					t.Errorf("%s is missing", name)
				case ours[name] != nil && absent:
					t.Errorf("%s exists, but is listed as absent", name)
				case ours[name] != nil:
					if got, want := familyShape(ours[name]), familyShape(theirs); got != want {
						t.Errorf("%s:\n got %s\nwant %s", name, got, want)
					}
				}
			}
		})
	}
}

// TestMetricsOfUpCoverEachMemberOnce uses fewer gateways than members.
func TestMetricsOfUpCoverEachMemberOnce(t *testing.T) {
	requireTargets(t, harness.Compact)
	t.Parallel()
	tg := startFresh(t, harness.Options{Kind: harness.Up, Members: 3, Gateways: 2})
	if _, err := tg.client.Put(testContext(t), "key", "value"); err != nil {
		t.Fatal(err)
	}
	seen := map[string]int{}
	for _, endpoint := range tg.Endpoints() {
		waitMetrics(t, endpoint, func(got families) error {
			if puts := got["etcd_mvcc_put_total"].GetMetric(); len(puts) != 1 || len(puts[0].Label) != 0 || sampleValue(puts[0]) != 1 {
				return fmt.Errorf("etcd_mvcc_put_total is %v, want one series without labels and with the value 1", puts)
			}
			return nil
		})
		for series := range scrapeFamilies(t, endpoint).values() {
			seen[series]++
		}
	}
	want := map[string]int{"quartet_gatewayd_floor_revision{}": 2, "quartet_session_commands_total{}": 2}
	for _, member := range []string{"m1", "m2", "m3"} {
		want["quartet_consensusd_term{daemon=consensusd,member="+member+"}"] = 1
		want["quartet_stored_puts_total{daemon=stored,member="+member+"}"] = 1
		want["quartet_leased_leases{daemon=leased,member="+member+"}"] = 1
	}
	for series, n := range want {
		if seen[series] != n {
			t.Errorf("%d gateways serve %s, want %d", seen[series], series, n)
		}
	}
}

// metricsWorkload sends one endpoint the kinds of request that have metrics of their own.
func metricsWorkload(t *testing.T, tg *target, endpoint string) {
	t.Helper()
	ctx := testContext(t)
	c, err := tg.Client(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	events := c.Watch(ctx, "a", clientv3.WithCreatedNotify())
	<-events
	err = errors.Join(
		errorOf(c.Put(ctx, "a", "1")), errorOf(c.Put(ctx, "b", "2")), errorOf(c.Get(ctx, "a")), errorOf(c.Delete(ctx, "b")),
		errorOf(c.Txn(ctx).Then(clientv3.OpPut("c", "3"), clientv3.OpPut("d", "4")).Commit()),
		errorOf(c.Txn(ctx).Then(clientv3.OpGet("c")).Commit()),
		errorOf(c.Grant(ctx, 600)), errorOf(c.RoleAdd(ctx, "role")), errorOf(c.Compact(ctx, 2, clientv3.WithCompactPhysical())),
		errorOf(pb.NewMaintenanceClient(c.ActiveConnection()).Hash(ctx, &pb.HashRequest{})),
		errorOf(c.HashKV(ctx, endpoint, 0)), errorOf(c.Defragment(ctx, endpoint)),
		readWholeSnapshot(ctx, c),
	)
	for _, path := range []string{"/health", "/readyz"} {
		err = errors.Join(err, errorOf(httpBody(ctx, endpoint, path)))
	}
	if err != nil {
		t.Fatal(err)
	}
	if resp := <-events; len(resp.Events) != 1 {
		t.Fatalf("the watch returned %v, want one event", resp)
	}
	for i, err := range []error{
		errorOf(c.Put(ctx, "a", "1", clientv3.WithLease(42))), errorOf(c.Get(ctx, "a", clientv3.WithRev(1))), errorOf(c.MemberPromote(ctx, 42)),
	} {
		if err == nil {
			t.Fatalf("invalid request %d succeeded", i)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

func readWholeSnapshot(ctx context.Context, c *clientv3.Client) error {
	snapshot, err := c.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	return errors.Join(errorOf(io.Copy(io.Discard, snapshot.Snapshot)), snapshot.Snapshot.Close())
}

func httpBody(ctx context.Context, endpoint, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+endpoint+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

// families is a scrape, by metric name.
type families map[string]*dto.MetricFamily

func scrapeFamilies(t *testing.T, endpoint string) families {
	t.Helper()
	text, err := httpBody(testContext(t), endpoint, "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	all, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatalf("%v in:\n%.2000s", err, text)
	}
	return all
}

// waitMetrics scrapes until check passes, because some events are counted after the response is sent.
func waitMetrics(t *testing.T, endpoint string, check func(families) error) {
	t.Helper()
	for ctx := testContext(t); ; {
		err := check(scrapeFamilies(t, endpoint))
		if err == nil {
			return
		}
		if clock.Sleep(ctx, 100*time.Millisecond) != nil {
			t.Fatal(err)
		}
	}
}

// values returns the value of each series, by keys of the form name{label=value,...}.
func (all families) values() map[string]float64 {
	values := map[string]float64{}
	for name, f := range all {
		for _, m := range f.Metric {
			var labels []string
			for _, l := range m.Label {
				labels = append(labels, l.GetName()+"="+l.GetValue())
			}
			values[name+"{"+strings.Join(labels, ",")+"}"] = sampleValue(m)
		}
	}
	return values
}

func sampleValue(m *dto.Metric) float64 {
	return m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
}

var hexID = regexp.MustCompile(`^[0-9a-f]{1,16}$`)

// familyShape describes what queries depend on: the type, the label names, which labels are
// hexadecimal IDs, and the buckets.
func familyShape(f *dto.MetricFamily) string {
	shapes := map[string]bool{}
	for _, m := range f.Metric {
		var parts []string
		for _, l := range m.Label {
			if hexID.MatchString(l.GetValue()) {
				parts = append(parts, l.GetName()+"=ID")
			} else {
				parts = append(parts, l.GetName())
			}
		}
		for _, b := range m.GetHistogram().GetBucket() {
			parts = append(parts, fmt.Sprint(b.GetUpperBound()))
		}
		shapes[fmt.Sprint(parts)] = true
	}
	return fmt.Sprint(f.GetType(), slices.Sorted(maps.Keys(shapes)))
}
