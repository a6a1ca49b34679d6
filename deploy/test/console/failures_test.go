package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// failure has a pattern for each report, which must match while the process is dead or frozen.
type failure struct {
	process                        string
	status, doctor, console, alert string
	// inMember is true for the daemons of a member, whose failure the member list must reveal too.
	inMember bool
}

// TestEveryReportNamesTheFailedProcess kills and freezes each kind of process of a split cluster.
func TestEveryReportNamesTheFailedProcess(t *testing.T) {
	tier.Browser.Require(t)
	t.Parallel()
	o := startObserved(t)
	seePlots(o.page, o.cluster)
	daemon := func(kind, role string) failure {
		trouble := kind + " is not responding"
		return failure{
			process: kind + "-3", status: `m3 \S+ ` + role + ` \S+ \S+ ` + trouble, doctor: "^member m3: " + trouble + "$",
			console: `m3 .*` + kind + " not responding .*Degraded.* member m3: " + trouble, alert: fmt.Sprintf("^%s %[1]s-3 is down$", kind), inMember: true,
		}
	}
	other := func(process, name, detail string) failure {
		name = regexp.QuoteMeta(name)
		return failure{
			process: process, status: "DOWN " + name + " " + detail, doctor: "^" + name + ": " + detail + "$",
			console: "(?i)" + process + " not responding .*Degraded.* " + name + ": " + detail + " Remedy: restart", alert: "^" + name + " is down or cut off$",
		}
	}
	processes := o.cluster.Processes()
	nats := processes[slices.IndexFunc(processes, func(p harness.Process) bool { return p.Name == "nats" })]
	for _, f := range []failure{
		daemon("consensusd", "down"), daemon("stored", "(leader|follower)"), daemon("leased", "(leader|follower)"),
		other("gatewayd-2", "gatewayd gatewayd-2", `has not reported for \w+`),
		other("nats", "nats "+nats.Address, "delivers no changes to gatewayd-1, gatewayd-2"),
	} {
		o.expectHealth()
		t.Log("killing", f.process)
		o.must(nil, o.cluster.Kill(o.ctx, f.process))
		o.expectFailure(f)
		o.look(f.process + "-killed")
		o.must(nil, o.cluster.Restart(f.process))

		o.expectHealth()
		t.Log("freezing", f.process)
		o.must(nil, o.cluster.Pause(f.process))
		o.expectFailure(f)
		o.must(nil, o.cluster.Resume(f.process))
	}
	o.expectHealth()
	o.loseLessors()
}

func (o *observed) loseLessors() {
	for _, process := range []string{"leased-1", "leased-2", "leased-3"} {
		o.must(nil, o.cluster.Kill(o.ctx, process))
	}
	o.sees("#health .bad", "^Failing: .* leased .* Remedy: start")
	o.look("no-lessor")
	o.follow("#views", "Leases")
	o.sees("#state", "^Failing$")
	o.sees("#main", "no primary lessor, so leases and locks no longer expire$")
}

// observed is a split cluster with a console and a Prometheus server. All reports come from gatewayd-1.
type observed struct {
	*page
	cluster    *harness.Cluster
	prometheus string // host:port
}

func startObserved(t *testing.T) *observed {
	o := &observed{page: newPage(t)}
	cluster, err := harness.Start(o.ctx, harness.Options{Kind: harness.Split, Gateways: 2, Binaries: harness.NewBinaries(t.TempDir())})
	o.must(cluster, err)
	t.Cleanup(func() { cluster.Close() })
	o.cluster = cluster
	restartWithPort := func(process, flag string) string {
		addr := o.freeAddress()
		o.must(nil, cluster.Terminate(o.ctx, process))
		o.must(nil, cluster.RestartWith(process, flag+"="+addr))
		return addr
	}
	o.url = "http://" + restartWithPort("gatewayd-1", "--console-listen")
	// gatewayd-2 is no target, like a dead gateway that has dropped out of service discovery.
	targets := map[string]string{"gatewayd-1": cluster.Endpoints()[0]}
	for _, process := range []string{"consensusd-3", "stored-3", "leased-3"} {
		targets[process] = restartWithPort(process, "--metrics-listen")
	}
	o.must(nil, cluster.WaitReady(o.ctx))
	o.startPrometheus(targets)
	o.do(chromedp.Navigate(o.url))
	return o
}

func (o *observed) freeAddress() string {
	port, err := ports.Free(1)
	o.must(port, err)
	return ports.Loopback(port)
}

// startPrometheus scrapes the targets, and evaluates the project's alerts without their delays.
func (o *observed) startPrometheus(targets map[string]string) {
	rules, err := os.ReadFile("../../monitoring/prometheus/alerts.yml")
	o.must(rules, err)
	config := "global: {scrape_interval: 2s, evaluation_interval: 1s}\nrule_files: [alerts.yml]\nscrape_configs:\n"
	for process, addr := range targets {
		job, _, _ := strings.Cut(process, "-")
		config += fmt.Sprintf("  - {job_name: %s, static_configs: [{targets: [%q], labels: {instance: %s}}]}\n", job, addr, process)
	}
	dir := o.t.TempDir()
	o.must(nil, os.WriteFile(filepath.Join(dir, "alerts.yml"), regexp.MustCompile(`(?m)^ +for: .*\n`).ReplaceAll(rules, nil), 0o600))
	o.must(nil, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600))
	o.prometheus = o.freeAddress()
	server := exec.Command(lookPath(o.t, "prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+o.prometheus)
	server.Dir = dir
	child, err := harness.Spawn(server, filepath.Join(dir, "output"))
	o.must(child, err)
	o.t.Cleanup(child.Kill)
}

func (o *observed) expectFailure(f failure) {
	o.t.Helper()
	o.await("quartet status", o.status, f.status)
	o.await("quartet doctor", o.failedChecks, f.doctor)
	o.sees("#main", f.console)
	o.await("Prometheus", o.alerts, f.alert)
	if f.inMember {
		o.await("the member list", o.syncedEndpoints, `http://127\.0\.0\.1:1\b`)
	}
}

// syncedEndpoints returns the endpoints that clientv3's Sync finds, after it has used them.
func (o *observed) syncedEndpoints() string {
	client, err := o.cluster.Client(o.cluster.Endpoints()[0])
	o.must(client, err)
	defer client.Close()
	o.must(nil, client.Sync(o.ctx))
	for range 2 * len(client.Endpoints()) {
		o.must(client.Get(o.ctx, "k"))
	}
	return strings.Join(client.Endpoints(), " ")
}

// expectHealth waits until no report names a process, so that the next failure starts from a clean state.
func (o *observed) expectHealth() {
	o.t.Helper()
	o.await("quartet doctor", o.failedChecks, "^$")
	o.sees("#health", "^Healthy")
	o.await("Prometheus", o.alerts, "^$")
	status := o.status()
	if strings.Contains(status, "DOWN") {
		o.t.Fatalf("quartet status reports an outage of a healthy cluster: %s", status)
	}
}

// await waits until a report matches a pattern.
func (o *observed) await(name string, report func() string, pattern string) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.ctx, stepWithin)
	defer cancel()
	for want := regexp.MustCompile(pattern); ; {
		text := report()
		if want.MatchString(text) {
			return
		}
		err := clock.Sleep(ctx, 500*time.Millisecond)
		if err != nil {
			o.t.Fatalf("%s reports %q, want %s", name, text, pattern)
		}
	}
}

// status returns the words of quartet status, or its error.
func (o *observed) status() string {
	out, err := o.cluster.Quartet(o.ctx, "status", "--endpoints", o.cluster.Endpoints()[0])
	if err != nil {
		return err.Error()
	}
	return strings.Join(strings.Fields(out), " ")
}

// failedChecks returns the failed checks of quartet doctor, except the verdict and those of this machine. It includes
// a gateway that has left, which is only a warning.
func (o *observed) failedChecks() string {
	endpoint := o.cluster.Endpoints()[0]
	out, exit := o.cluster.Quartet(o.ctx, "doctor", "-w=json", "--data-dir", o.cluster.Dir(), "--endpoints", endpoint)
	var findings []struct {
		Check, Result string
		Wrong         bool
	}
	o.must(nil, json.Unmarshal([]byte(out), &findings))
	var failed []string
	aboutCluster := false // the checks of the machine come first
	for _, f := range findings {
		aboutCluster = aboutCluster || f.Check == "endpoint "+endpoint
		if aboutCluster && f.Check != "verdict" && (f.Wrong || strings.HasPrefix(f.Check, "gatewayd ")) {
			failed = append(failed, f.Check+": "+f.Result)
		}
		if f.Wrong && exit == nil {
			o.t.Errorf("quartet doctor succeeds despite %+v", f)
		}
	}
	return strings.Join(failed, "; ")
}

// alerts returns the summaries of the alerts that name a failed process, or an error.
func (o *observed) alerts() string {
	client := http.Client{Timeout: stepWithin}
	resp, err := client.Get("http://" + o.prometheus + "/api/v1/alerts")
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	var body struct {
		Data struct {
			Alerts []struct{ Labels, Annotations map[string]string }
		}
	}
	err = json.NewDecoder(resp.Body).Decode(&body)
	if err != nil {
		return err.Error()
	}
	var summaries []string
	for _, a := range body.Data.Alerts {
		if slices.Contains([]string{"QuartetDaemonDown", "QuartetOutage", "QuartetNoGateway"}, a.Labels["alertname"]) {
			summaries = append(summaries, a.Annotations["summary"])
		}
	}
	return strings.Join(summaries, "; ")
}
