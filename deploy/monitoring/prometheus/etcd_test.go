package prometheus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// answerWithin bounds the time until Prometheus has seen what a question is about, and
// forgotten what was a minute before.
const answerWithin = 2 * time.Minute

const failing = `grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"`

// failedShare is of each method at each member.
const failedShare = `sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{` + failing + `}[1m])) / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total[1m]))`

// panels are what etcd's Grafana dashboards show and its alerts measure (contrib/mixin of etcd
// 3.7.3), by the metrics and labels that they are made of: each must have an answer.
var panels = map[string]string{
	"members with a leader": `sum(etcd_server_has_leader)`,
	"calls":                 `sum(rate(grpc_server_started_total{grpc_type="unary"}[1m]))`,
	"failed calls":          `sum(rate(grpc_server_handled_total{grpc_type="unary",` + failing + `}[1m]))`,
	"open watches":          streams("etcdserverpb.Watch"),
	"open keep-alives":      streams("etcdserverpb.Lease"),
	"size":                  `etcd_mvcc_db_total_size_in_bytes`,
	"syncs of the log":      `histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[1m]))`,
	"commits":               `histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[1m]))`,
	"memory":                `process_resident_memory_bytes`,
	"from clients":          `rate(etcd_network_client_grpc_received_bytes_total[1m])`,
	"to clients":            `rate(etcd_network_client_grpc_sent_bytes_total[1m])`,
	"from members":          `sum by (instance) (rate(etcd_network_peer_received_bytes_total[1m]))`,
	"to members":            `sum by (instance) (rate(etcd_network_peer_sent_bytes_total[1m]))`,
	"way between members":   `histogram_quantile(0.99, sum by (instance, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket[1m])))`,
	"elections":             `changes(etcd_server_leader_changes_seen_total[1d])`,
	"time of calls":         `histogram_quantile(0.99, sum without (grpc_type) (rate(grpc_server_handling_seconds_bucket{grpc_method="Put",grpc_type="unary"}[1m])))`,
	"share of failed calls": failedShare,
	"failed proposals":      `sum(rate(etcd_server_proposals_failed_total[1m]))`,
	"pending proposals":     `sum(etcd_server_proposals_pending)`,
	"committed proposals":   `sum(rate(etcd_server_proposals_committed_total[1m])) > 0`,
	"applied proposals":     `sum(rate(etcd_server_proposals_applied_total[1m])) > 0`,
	"growth":                `predict_linear(etcd_mvcc_db_total_size_in_bytes[1m], 60) / (etcd_server_quota_backend_bytes > 0)`,
	"in use":                `etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes`,
}

func streams(service string) string {
	labels := `{grpc_service="` + service + `",grpc_type="bidi_stream"}`
	return `sum(grpc_server_started_total` + labels + `) - sum(grpc_server_handled_total` + labels + `)`
}

// troubles are what its alerts ask, as 0 or 1; how long something takes is left out, as
// that is this machine's. Without a quorum the first four must be seen. No answer is no
// trouble: an alert does not fire on it either.
var troubles = []struct{ name, expr string }{
	{"a member is down", `max(up == bool 0)`},
	{"no quorum", `sum(up) < bool (count(up) + 1) / 2`},
	{"no leader", `max(etcd_server_has_leader == bool 0)`},
	{"members do not reach others", `max(sum by (To) (rate(etcd_network_peer_sent_failures_total{To!=""}[1m]))) > bool 0.01`},

	{"elections", `max(increase(etcd_server_leader_changes_seen_total[15m])) >= bool 4`},
	{"failed calls", `max(` + failedShare + ` > bool 0.01)`},
	{"failed proposals", `max(rate(etcd_server_proposals_failed_total[1m])) > bool 5`},
	{"no space", `max(etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes) > bool 0.95`},
}

const seenWithoutQuorum = 4

// TestDashboardAndAlertsOfEtcd runs etcd's queries on a healthy cluster, and again after the cluster has lost its quorum.
// With the group Etcd, a run on etcd checks the queries themselves.
func TestDashboardAndAlertsOfEtcd(t *testing.T) {
	tier.Prometheus.Require(t)
	if testing.Short() || harness.Instrumented {
		t.Skip("a cluster has the same metrics with -short and with the race detector")
	}
	t.Parallel()
	binaries := harness.NewBinaries(t.TempDir())
	binaries.Fetch = os.Getenv("CI") == "true"
	kinds := []harness.Kind{harness.Compact}
	if tier.Etcd.Selected() {
		kinds = append(kinds, harness.Etcd37)
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			opts := harness.Options{Kind: kind, Binaries: binaries, Args: []string{"--metrics=extensive", "--quota-backend-bytes=1000000000"}}
			c, err := harness.Start(ctx, opts)
			if errors.Is(err, harness.ErrUnavailable) && !binaries.Fetch {
				t.Skip(err)
			}
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			p := startPrometheus(t, c.Endpoints())
			defer use(t, c)()
			for name, expr := range panels {
				p.until(t, name, expr, func(values []float64) bool {
					if strings.HasPrefix(name, "open") {
						return slices.Equal(values, []float64{1})
					}
					// Who has nothing to measure, as followers of heartbeats, says NaN.
					return slices.ContainsFunc(values, func(v float64) bool { return !math.IsNaN(v) })
				})
			}
			for _, q := range troubles {
				p.until(t, q.name, q.expr, func(values []float64) bool { return len(values) == 0 || values[0] == 0 })
			}
			for _, name := range []string{"m2", "m3"} {
				if err := c.Kill(ctx, name); err != nil {
					t.Fatal(err)
				}
			}
			for _, q := range troubles[:seenWithoutQuorum] {
				p.until(t, q.name, q.expr, func(values []float64) bool { return slices.Equal(values, []float64{1}) })
			}
		})
	}
}

// use watches, keeps a lease alive and writes until it is told to stop.
func use(t *testing.T, c *harness.Cluster) (stop func()) {
	t.Helper()
	cl, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	lease, err := cl.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	alive, err := cl.KeepAlive(ctx, lease.ID)
	if err != nil {
		t.Fatal(err)
	}
	watched := cl.Watch(ctx, "k")
	var using sync.WaitGroup
	using.Go(func() {
		for range alive {
		}
	})
	using.Go(func() {
		for range watched {
		}
	})
	using.Go(func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			_, _ = cl.Put(ctx, "k", "v") // fails once the quorum is gone
			<-tick.C
		}
	})
	return func() { cancel(); using.Wait(); cl.Close() }
}

// prometheus is a server that asks a cluster every second.
type prometheus struct{ address string }

func startPrometheus(t *testing.T, endpoints []string) prometheus {
	t.Helper()
	program, err := exec.LookPath("prometheus")
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err)
		}
		t.Skip("prometheus is not installed")
	}
	dir := t.TempDir()
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(dir, "prometheus.yml")
	text := fmt.Sprintf("global: {scrape_interval: 1s}\nscrape_configs: [{job_name: etcd, static_configs: [{targets: [%s]}]}]\n", strings.Join(endpoints, ", "))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p := prometheus{ports.Loopback(port)}
	cmd := exec.Command(program, "--config.file="+config, "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+p.address, "--log.level=error")
	child, err := harness.Spawn(cmd, filepath.Join(dir, "output"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		child.Kill()
		t.Log(child.Output())
	})
	return p
}

// until asks until the answer is as it should be.
func (p prometheus) until(t *testing.T, name, expr string, good func([]float64) bool) {
	t.Helper()
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(answerWithin); ; <-tick.C {
		values, err := p.ask(expr)
		if err == nil && good(values) {
			return
		}
		if time.Now().After(end) {
			t.Errorf("%s: %v, %v; asked %s", name, values, err, expr)
			return
		}
	}
}

func (p prometheus) ask(expr string) ([]float64, error) {
	resp, err := http.Get("http://" + p.address + "/api/v1/query?query=" + url.QueryEscape(expr))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var answer struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || answer.Error != "" {
		return nil, errors.Join(err, errors.New(answer.Error))
	}
	var values []float64
	for _, r := range answer.Data.Result {
		v, err := strconv.ParseFloat(fmt.Sprint(r.Value[1]), 64)
		if err != nil {
			return nil, err
		}
		values = append(values, v)
	}
	return values, nil
}
