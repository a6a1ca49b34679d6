// Package prometheus tests that the alerts in this directory and the dashboards in
// deploy/monitoring/grafana query only metrics that a running cluster exports. It also generates the
// metrics reference.
package prometheus

import (
	"bufio"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

func TestAlertsAndDashboardsAskForWhatIsThere(t *testing.T) {
	tier.Prometheus.Require(t)
	if testing.Short() || harness.Instrumented {
		t.Skip("a cluster has the same metrics with -short and with the race detector")
	}
	for _, kind := range []harness.Kind{harness.Compact, harness.Up, harness.Split} {
		t.Run(string(kind), func(t *testing.T) { checkExpressions(t, kind, scrape(t, kind)) })
	}
}

// checkExpressions checks that the alerts and dashboards use only the given sample names. A healthy cluster has no
// outage or weaker guard, one without TLS has no certificate, and only a gateway in its own process has a cache.
func checkExpressions(t *testing.T, kind harness.Kind, there map[string]bool) {
	asked := 0
	for from, expr := range expressions(t) {
		for _, name := range names(expr) {
			asked++
			optional := name == "quartet_gatewayd_findings" || name == "quartet_gatewayd_outage" || name == "quartet_certificate_expiry_timestamp_seconds" ||
				name == "quartet_gatewayd_weaker_guard" || (kind != harness.Split && cacheMetric.MatchString(name))
			if !there[name] && !optional {
				t.Errorf("%s asks for %s, which nothing has", from, name)
			}
		}
	}
	t.Logf("%d questions, %d names there", asked, len(there))
	if asked < 50 {
		t.Errorf("only %d names were found in alerts and dashboards", asked)
	}
}

func TestAlertsFire(t *testing.T) {
	tier.Prometheus.Require(t)
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err)
		}
		t.Skip("promtool (Debian's prometheus) is not installed")
	}
	if out, err := exec.Command(promtool, "test", "rules", "alerts_test.yml").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// scrape returns the names of all samples of a cluster's four daemons and of its backup.
func scrape(t *testing.T, kind harness.Kind) map[string]bool {
	dir := t.TempDir()
	for _, daemon := range []string{"consensusd", "stored", "leased"} {
		t.Setenv("QUARTET_"+strings.ToUpper(daemon)+"_METRICS_LISTEN", "unix:"+filepath.Join(dir, daemon))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := harness.Start(ctx, harness.Options{Kind: kind, Binaries: harness.NewBinaries(filepath.Join(dir, "bin")), Members: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	names := make(map[string]bool)
	read := func(network, addr string) {
		t.Helper()
		client := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, addr)
		}}}
		defer client.CloseIdleConnections()
		resp, err := client.Get("http://daemon/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			if name := sampleName.FindString(lines.Text()); name != "" {
				names[name] = true
			}
		}
	}
	if kind == harness.Split {
		for _, daemon := range []string{"consensusd", "stored", "leased"} {
			read("unix", filepath.Join(dir, daemon))
		}
	}
	read("tcp", strings.TrimPrefix(c.Endpoints()[0], "http://"))
	read("tcp", startBackup(ctx, t, c))
	return names
}

// startBackup returns the address of the backup's metrics, once it accepts connections.
func startBackup(ctx context.Context, t *testing.T, c *harness.Cluster) string {
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	addr := ports.Loopback(port)
	err = c.Add("backup", "backup", "run", "--endpoints", c.Endpoints()[0], "--to", "backups", "--temp-dir", c.Dir(), "--metrics-listen", addr)
	for ; err == nil; err = clock.Sleep(ctx, 10*time.Millisecond) {
		if conn, err := net.Dial("tcp", addr); err == nil {
			conn.Close()
			return addr
		}
	}
	t.Fatalf("%v\n%s", err, c.LogTails(10))
	return ""
}

var (
	sampleName  = regexp.MustCompile(`^[a-z_]+`)
	metricName  = regexp.MustCompile(`\b(quartet|etcd|grpc|process|go)_[a-z_]+\b`)
	cacheMetric = regexp.MustCompile(`^quartet_gatewayd_(cache|serializable)_`)
	// labels are names too, but not of metrics.
	labels = regexp.MustCompile(`\{[^}]*\}|\b(by|without|on|ignoring|group_left|group_right) *\([^)]*\)`)
)

func names(expr string) []string {
	return metricName.FindAllString(labels.ReplaceAllString(expr, ""), -1)
}

// expressions are all that Prometheus is asked, by who asks.
func expressions(t *testing.T) map[string]string {
	found := make(map[string]string)
	for name, r := range readRules(t) {
		found["alert "+name] = r.Expr
	}
	boards, err := filepath.Glob("../grafana/*.json")
	if err != nil || len(boards) == 0 {
		t.Fatalf("dashboards: %v, %v", boards, err)
	}
	for _, path := range boards {
		var board struct {
			Title  string
			Panels []struct {
				Title   string
				Targets []struct{ RefID, Expr string }
			}
		}
		text, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(text, &board)
		}
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		for _, p := range board.Panels {
			for _, target := range p.Targets {
				found["dashboard "+board.Title+", "+p.Title+" "+target.RefID] = target.Expr
			}
		}
	}
	return found
}
