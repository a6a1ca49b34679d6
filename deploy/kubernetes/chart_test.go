package kubernetes_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// render returns the chart's manifests for the values, or helm's error message.
func render(t *testing.T, values string) (text string, ok bool) {
	t.Helper()
	return renderChart(t, "chart", values)
}

func renderChart(t *testing.T, chart, values string, flags ...string) (text string, ok bool) {
	t.Helper()
	var messages strings.Builder
	cmd := exec.CommandContext(t.Context(), "helm", append([]string{"template", "db", chart, "--namespace=shop", "--values=-"}, flags...)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(values), &messages
	out, err := cmd.Output()
	if err != nil {
		return err.Error() + "\n" + messages.String(), false
	}
	return string(out), true
}

func TestValuesReachValidManifests(t *testing.T) {
	for values, want := range map[string]string{
		"{}":                        "--quota-backend-bytes=1879048192",
		"persistence: {size: 2.5G}": "--quota-backend-bytes=356564544",
		"quotaBytes: 2GiB":          "--quota-backend-bytes=2GiB",
		"quotaBytes: 8589934592":    "--quota-backend-bytes=8589934592",
		"compaction: {mode: revision, retention: 10000000}": "--auto-compaction-retention=10000000",
		"tls: {mode: off}": "--listen-peer-urls=http://",
		"tls: {mode: cert-manager, extraHosts: [db.example]}":                                                  `"db.example"`,
		"tls: {mode: cert-manager, issuerRef: {name: internal}}":                                               `issuerRef: {"name":"internal"}`,
		"{members: 1, auth: {existingSecret: s}}":                                                              "--allow-unauthenticated-peers",
		"alwaysRemoveMembers: true":                                                                            "pre-upgrade",
		"backup: {enabled: true, to: 's3://b?region=x&sse=s3', envSecret: s}":                                  "--to=s3://b?region=x&sse=s3",
		"restore: {from: 's3://b', envSecret: s}":                                                              "policyTypes: [Ingress]",
		"migrate: {from: ['https://a:2379'], tlsSecret: s}":                                                    "QUARTET_CACERT",
		"{extraEnv: [{name: A, value: 'a: b'}], tolerations: [{operator: Exists}], image: {pullSecrets: [s]}}": `"a: b"`,
		"restore: {existingClaim: shared}":                                                                     "--restore-from=/restore/backups",
		"monitoring: {podMonitor: true, dashboards: true, labels: {release: p}}":                               "quartet-stored.json",
	} {
		text, ok := render(t, values)
		if !ok || !strings.Contains(text, want) {
			t.Fatalf("%s: want %s in\n%s", values, want, text)
		}
		for document := range strings.SplitSeq(text, "\n---\n") {
			var meta metav1.TypeMeta
			err := yaml.Unmarshal([]byte(document), &meta)
			if o := new(cluster).object(meta.Kind); o != nil {
				err = yaml.UnmarshalStrict([]byte(document), o)
			}
			if err != nil {
				t.Errorf("%s: %v in\n%s", values, err, document)
			}
		}
	}
}

func TestBadValuesAreRefused(t *testing.T) {
	for values, want := range map[string]string{
		"members: 2":                 "members",
		"replicaCount: 3":            "replicaCount",
		"persistence: {size: 1Gi}":   "at least 2G",
		"engine: memory":             "engine",
		"quotaBytes: much":           "quotaBytes",
		"backup: {retention: 7d}":    "retention",
		"fullnameOverride: a.b":      "DNS label",
		"monitoring: {alerts: true}": "requires monitoring.podMonitor",

		"compaction: {mode: revision}":                              "number of revisions",
		"networkPolicy: {allClients: 'false'}":                      "allClients",
		"extraArgs: [--force-new-cluster]":                          "separate cluster",
		"extraEnv: [{name: ETCD_FORCE_NEW_CLUSTER, value: 'true'}]": "separate cluster",
	} {
		if text, ok := render(t, values); ok || !strings.Contains(text, want) {
			t.Errorf("%s: want an error with %q, got\n%.500s", values, want, text)
		}
	}
}

// TestChartRestartsOnMemoryResize covers every pod of the chart, on the oldest supported Kubernetes and on one that
// resizes in place by default.
func TestChartRestartsOnMemoryResize(t *testing.T) {
	for _, version := range []string{"1.30.0", "1.33.0"} {
		restarting := 0
		for _, values := range []string{"gateways: {enabled: true}\nbackup: {enabled: true}", "migrate: {from: ['http://a:2379']}"} {
			text, ok := renderChart(t, "chart", values, "--kube-version="+version)
			if !ok {
				t.Fatal(text)
			}
			for document := range strings.SplitSeq(text, "\n---\n") {
				var object struct {
					Metadata metav1.ObjectMeta
					Spec     struct{ Template corev1.PodTemplateSpec }
				}
				if err := yaml.Unmarshal([]byte(document), &object); err != nil {
					t.Fatal(err)
				}
				restarting += requireResizePolicy(t, object.Metadata.Name+" on "+version, &object.Spec.Template)
			}
		}
		if restarting != 3 {
			t.Errorf("on %s, %d containers restart, want the members of both releases and the gateways", version, restarting)
		}
	}
}

type alertRule struct {
	Alert, Expr string
	Labels      map[string]string
}

// alertRules returns the rules that the chart installs, and requires that none of alerts.yml is missing.
func alertRules(t *testing.T) (rules []alertRule) {
	t.Helper()
	text, _ := render(t, "monitoring: {podMonitor: true, alerts: true}")
	_, text, _ = strings.Cut(text, "kind: PrometheusRule\n")
	var object struct {
		Spec struct {
			Groups []struct{ Rules []alertRule }
		}
	}
	if err := yaml.Unmarshal([]byte(text), &object); err != nil {
		t.Fatal(err)
	}
	for _, group := range object.Spec.Groups {
		rules = append(rules, group.Rules...)
	}
	if want := strings.Count(readText(t, "../monitoring/prometheus/alerts.yml"), "- alert: "); len(rules) != want {
		t.Fatalf("the chart installs %d rules, want %d", len(rules), want)
	}
	return rules
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestAlertsSeeOnlyTheirCluster(t *testing.T) {
	scoped, metric := regexp.MustCompile(`\w+\{quartet="shop/db-quartet"[^{}]*\}`), regexp.MustCompile(`\bup\b|\{|\w+_\w+_\w+\b($|[^(])`)
	for _, rule := range alertRules(t) {
		if metric.MatchString(scoped.ReplaceAllString(rule.Expr, "")) {
			t.Errorf("a metric is not limited to the cluster in %s", rule.Expr)
		}
	}
}

// TestAlertsHaveTheNamespace requires a label of the rule, which depends on neither the expression nor a live target.
func TestAlertsHaveTheNamespace(t *testing.T) {
	for _, rule := range alertRules(t) {
		if rule.Labels["namespace"] != "shop" {
			t.Errorf("%s has the labels %v, so no route of an AlertmanagerConfig may match it", rule.Alert, rule.Labels)
		}
	}
}

func TestMissingFileIsRefused(t *testing.T) {
	boards, err := filepath.Glob("../monitoring/grafana/*.json")
	if err != nil || len(boards) == 0 {
		t.Fatalf("dashboards: %v, %v", boards, err)
	}
	files := []string{"files/alerts.yml"}
	for _, path := range boards {
		files = append(files, "files/grafana/"+filepath.Base(path))
	}
	for _, file := range files {
		chart := t.TempDir()
		if err := os.CopyFS(chart, os.DirFS("chart")); err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(filepath.Join(chart, file)); err != nil {
			t.Fatal(err)
		}
		text, ok := renderChart(t, chart, "monitoring: {podMonitor: true, alerts: true, dashboards: true}")
		if ok || !strings.Contains(text, "lacks "+file) {
			t.Errorf("without %s: want an error that names it, got\n%.300s", file, text)
		}
	}
}

// TestGuideUnsetsTheUser renders every pod with the guide's values for OpenShift, which refuses fixed IDs.
func TestGuideUnsetsTheUser(t *testing.T) {
	guide := readText(t, "README.md")
	if regexp.MustCompile(`"(runAsUser|runAsGroup|fsGroup)"`).MatchString(guide) {
		t.Error("a command of the guide starts a pod with a fixed ID")
	}
	unset := regexp.MustCompile(`(?m)^podSecurityContext: .*\n`).FindString(guide)
	fixed := regexp.MustCompile(`\b(runAsUser|runAsGroup|fsGroup)\b.*`)
	pods := map[string]bool{}
	for _, values := range []string{"gateways: {enabled: true}\nbackup: {enabled: true}", "migrate: {from: ['http://a:2379']}"} {
		text, ok := render(t, unset+values)
		if !ok {
			t.Fatal(text)
		}
		for document := range strings.SplitSeq(text, "\n---\n") {
			var object struct {
				Metadata metav1.ObjectMeta
				Spec     struct{ Template *corev1.PodTemplateSpec }
			}
			if err := yaml.Unmarshal([]byte(document), &object); err != nil {
				t.Fatal(err)
			}
			if pod := object.Spec.Template; pod != nil {
				pods[object.Metadata.Name] = true
				requireRestricted(t, object.Metadata.Name, pod)
			}
			if id := fixed.FindString(document); id != "" {
				t.Errorf("%s has %s", object.Metadata.Name, id)
			}
		}
	}
	if len(pods) != 9 {
		t.Errorf("want the members, the gateways, the backup and six Jobs, got %v", pods)
	}
}
