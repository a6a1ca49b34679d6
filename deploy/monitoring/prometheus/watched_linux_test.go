package prometheus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// The addresses are in the test's own network namespace. endpoint belongs to the last process that a fault strikes.
	endpoint          = "127.0.0.1:2003"
	consoleAddress    = "127.0.0.1:2043"
	prometheusAddress = "127.0.0.1:9090"
	// signalsWithin limits one reading of all signals, and stateWithin the wait for the expected reading.
	signalsWithin = 12 * time.Second
	stateWithin   = 2 * time.Minute
)

// watched is a cluster of three members that a Prometheus server scrapes.
type watched struct {
	*harness.Cluster
	t     *testing.T
	disks string
	// label is the value of the label "cluster".
	label string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startWatched starts three processes of each daemon, a second cluster and Prometheus.
func startWatched(t *testing.T, binaries *harness.Binaries, label string, daemons []string) *watched {
	cluster, err := harness.Empty(t.Context(), harness.Options{Kind: harness.Compact, Binaries: binaries})
	must(t, err)
	c := &watched{Cluster: cluster, t: t, disks: t.TempDir(), label: label}
	t.Cleanup(func() { must(t, cluster.Close()) })
	must(t, c.Add("other", "member", "--data-dir=other"))
	targets := []string{`{targets: ["127.0.0.1:2379"], labels: {job: member, cluster: other}}`}
	for d, daemon := range daemons {
		for i := 1; i <= 3; i++ {
			name := fmt.Sprint(daemon, i)
			metrics := fmt.Sprintf("127.0.0.1:30%d%d", d, i)
			args := commandLine(daemon, i, metrics)
			if hasDisk(daemon) {
				args = append(args, "--data-dir="+c.mountDisk(name))
			}
			must(t, c.Add(name, args...))
			targets = append(targets, fmt.Sprintf("{targets: [%q], labels: {job: %s, cluster: %q}}", metrics, daemon, label))
		}
	}
	c.startPrometheus(targets)
	return c
}

// commandLine returns the arguments of a daemon. In its patterns, @ is the host and # is the member's number.
func commandLine(daemon string, number int, metrics string) []string {
	pattern := map[string]string{
		"member": "--name=m# --console-listen=http://@204# --listen-client-urls=http://@200# --advertise-client-urls=http://@200# --listen-peer-urls=http://@201# " +
			"--initial-advertise-peer-urls=http://@201# --initial-cluster=m1=http://@2011,m2=http://@2012,m3=http://@2013 --listen-metrics-urls=http://",
		"consensusd": "--name=m# --listen=@201# --member=name=m1,peer=http://@2011,store=@2021,lease=@2031 " +
			"--member=name=m2,peer=http://@2012,store=@2022,lease=@2032 --member=name=m3,peer=http://@2013,store=@2023,lease=@2033 --metrics-listen=",
		"stored":   "--name=s# --listen=@202# --member-consensus=@201# --metrics-listen=",
		"leased":   "--listen=@203# --consensus=@201# --store=@202# --seed=@2011,@2012,@2013 --metrics-listen=",
		"gatewayd": "--name=g# --console-listen=http://@204# --client-listen=@200# --consensus=@2011,@2012,@2013 --listen-metrics-urls=http://",
	}[daemon]
	return strings.Fields(strings.NewReplacer("@", "127.0.0.1:", "#", fmt.Sprint(number)).Replace(daemon + " " + pattern + metrics))
}

// startPrometheus evaluates the shipped rules. Delays of up to five minutes, and those of the risks and of a fenced store,
// are shortened to two scrapes.
func (c *watched) startPrometheus(targets []string) {
	rules, err := os.ReadFile("alerts.yml")
	must(c.t, err)
	rules = regexp.MustCompile(`for: (30s|[1-5]m)`).ReplaceAll(rules, []byte("for: 4s"))
	slow := []string{"QuartetStoreFenced"}
	for _, r := range risks {
		slow = append(slow, r.alert)
	}
	for _, alert := range slow {
		rules = regexp.MustCompile(`(?s)(alert: `+alert+`.*?for:) \w+`).ReplaceAll(rules, []byte("$1 4s"))
	}
	config := "global: {scrape_interval: 2s, evaluation_interval: 1s}\nrule_files: [alerts.yml]\n" +
		"scrape_configs: [{job_name: all, static_configs: [" + strings.Join(targets, ", ") + "]}]\n"
	must(c.t, os.WriteFile(filepath.Join(c.Dir(), "alerts.yml"), rules, 0o600))
	must(c.t, os.WriteFile(filepath.Join(c.Dir(), "prometheus.yml"), []byte(config), 0o600))
	program, err := exec.LookPath("prometheus")
	must(c.t, err)
	must(c.t, c.AddProgram("prometheus", program, "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--web.listen-address="+prometheusAddress))
}

// await repeats check until it succeeds.
func (c *watched) await(what string, check func(context.Context) error) {
	c.t.Helper()
	began := time.Now()
	for {
		ctx, cancel := context.WithTimeout(c.t.Context(), signalsWithin)
		err := check(ctx)
		cancel()
		if err == nil {
			c.t.Logf("%s: %v", what, time.Since(began).Round(time.Second))
			return
		}
		if time.Since(began) > stateWithin {
			c.t.Fatalf("%s: %v\n%s", what, err, c.LogTails(5))
		}
		must(c.t, clock.Sleep(c.t.Context(), 500*time.Millisecond))
	}
}

// signals is what a client experiences, and what each view reports.
type signals struct {
	// stop is the answer of ok-to-stop for m3.
	probe, health, prometheus, stop error
	// status is the whole output. doctor and console have the line of the verdict.
	status, doctor, console string
	doctorPasses            bool
	// severity is that of the console's worst finding.
	severity string
	alerts   map[string][]string // the firing ones, by severity
}

func (s signals) String() string {
	return fmt.Sprintf("probe: %v\n/health: %v\nok-to-stop: %v\ndoctor: %s (passes: %t)\nconsole: %s (%s)\nalerts: %v %v\n%s",
		s.probe, s.health, s.stop, s.doctor, s.doctorPasses, s.console, s.severity, s.alerts, s.prometheus, s.status)
}

// agree reports whether the status, the doctor and the console give the same line with that verdict, and the worst finding and
// the worst alert have that severity.
func (s signals) agree(verdict, severity string) bool {
	line, _, _ := strings.Cut(s.status, "\n\n")
	worstAlert := ""
	for _, candidate := range []string{"warning", "ticket", "page"} {
		if len(s.alerts[candidate]) > 0 {
			worstAlert = candidate
		}
	}
	return strings.HasPrefix(line, verdict+": ") && line == s.doctor && line == s.console && s.doctorPasses == (verdict == "Healthy") &&
		s.prometheus == nil && s.severity == severity && worstAlert == severity
}

func (c *watched) signals(ctx context.Context) (s signals) {
	var reading sync.WaitGroup
	reading.Go(func() { s.probe = c.probe(ctx) })
	reading.Go(func() { _, s.health = get(ctx, endpoint+"/health") })
	reading.Go(func() { s.status, _ = c.Quartet(ctx, "status", "--endpoints="+endpoint) }) // a failure leaves the text empty
	reading.Go(func() { _, s.stop = c.Quartet(ctx, "member", "ok-to-stop", "m3", "--endpoints="+endpoint) })
	reading.Go(func() { s.doctor, s.doctorPasses = c.askDoctor(ctx) })
	reading.Go(func() { s.console, s.severity = askConsole(ctx) })
	reading.Wait()
	s.alerts, s.prometheus = c.readAlerts()
	return s
}

// askConsole returns the headline of the console and the severity of its first finding. Both are empty after a failure.
func askConsole(ctx context.Context) (verdict, severity string) {
	var response struct {
		Cluster struct {
			Verdict  struct{ State, Summary string }
			Findings []struct{ Severity string }
		}
	}
	body, _ := get(ctx, consoleAddress+"/api/cluster")
	if json.Unmarshal(body, &response) != nil {
		return "", ""
	}
	if len(response.Cluster.Findings) > 0 {
		severity = response.Cluster.Findings[0].Severity
	}
	return response.Cluster.Verdict.State + ": " + response.Cluster.Verdict.Summary, severity
}

// green returns an error unless clients are served, no view objects, and every listed endpoint is healthy.
func (c *watched) green(ctx context.Context) error {
	s := c.signals(ctx)
	if errors.Join(s.probe, s.health, s.stop) != nil || !s.agree("Healthy", "") || strings.Count(s.status, " healthy\n") != 3 {
		return errors.New(s.String())
	}
	out, err := exec.CommandContext(ctx, "etcdctl", "--endpoints="+endpoint, "endpoint", "health", "--cluster").CombinedOutput()
	if err != nil {
		return fmt.Errorf("etcdctl: %w: %s", err, out)
	}
	return nil
}

// probe writes, reads, renews a lease, and watches that lease expire.
func (c *watched) probe(ctx context.Context) error {
	client, err := c.Client(endpoint)
	if err != nil {
		return err
	}
	defer client.Close()
	lease, err := client.Grant(ctx, 2)
	if err != nil {
		return err
	}
	put, err := client.Put(ctx, "k", "", clientv3.WithLease(lease.ID))
	if err != nil {
		return err
	}
	_, readErr := client.Get(ctx, "k")
	_, renewErr := client.KeepAliveOnce(ctx, lease.ID)
	expiry := <-client.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision), clientv3.WithFilterPut())
	return errors.Join(readErr, renewErr, expiry.Err(), ctx.Err())
}

// askDoctor returns the verdict of quartet doctor, and whether all checks pass except those of the machine, which come first.
func (c *watched) askDoctor(ctx context.Context) (verdict string, passes bool) {
	out, _ := c.Quartet(ctx, "doctor", "-w=json", "--data-dir="+c.disks, "--endpoints="+endpoint)
	var checks []struct {
		Check, Result string
		Wrong         bool
	}
	_ = json.Unmarshal([]byte(out), &checks) // without checks, nothing passes
	for _, check := range checks {
		passes = (passes || check.Check == "endpoint "+endpoint) && !check.Wrong
		if check.Check == "verdict" {
			verdict = check.Result
		}
	}
	return verdict, passes
}

// pastEvents are the alerts that report an event for some time after its end.
var pastEvents = []string{"QuartetLeaderChanges", "QuartetWritesLeftOpen", "QuartetIndexRebuilt", "QuartetMemberRepaired"}

// readAlerts returns the firing alerts of the cluster by severity. An alert of the other cluster is an error.
func (c *watched) readAlerts() (map[string][]string, error) {
	body, err := get(c.t.Context(), prometheusAddress+"/api/v1/query?query=ALERTS")
	if err != nil {
		return nil, err
	}
	var response struct {
		Data struct {
			Result []struct {
				Metric struct{ AlertName, AlertState, Severity, Cluster string }
			}
		}
	}
	err = json.Unmarshal(body, &response)
	alerts := make(map[string][]string)
	for _, series := range response.Data.Result {
		alert := series.Metric
		switch {
		case alert.AlertState != "firing" || slices.Contains(pastEvents, alert.AlertName):
		case alert.Cluster != c.label:
			return nil, fmt.Errorf("an alert has the wrong cluster: %+v", alert)
		default:
			alerts[alert.Severity] = append(alerts[alert.Severity], alert.AlertName)
		}
	}
	return alerts, err
}

// get returns the body of a response. Any status but 200 is an error.
func get(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+url, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Timeout: signalsWithin}
	resp, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(strings.TrimSpace(string(body)))
	}
	return body, err
}
