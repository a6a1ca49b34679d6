package kubernetes_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// render returns the chart's manifests for the values, or helm's error message.
func render(t *testing.T, values string) (text string, ok bool) {
	t.Helper()
	var messages strings.Builder
	cmd := exec.CommandContext(t.Context(), "helm", "template", "db", "chart", "--namespace=shop", "--values=-")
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
		"alwaysRemoveMembers: true":                                                                            "pre-upgrade",
		"backup: {enabled: true, to: 's3://b?region=x&sse=s3', envSecret: s}":                                  "--to=s3://b?region=x&sse=s3",
		"restore: {from: 's3://b', envSecret: s}":                                                              "policyTypes: [Ingress]",
		"migrate: {from: ['https://a:2379'], tlsSecret: s}":                                                    "QUARTET_CACERT",
		"{extraEnv: [{name: A, value: 'a: b'}], tolerations: [{operator: Exists}], image: {pullSecrets: [s]}}": `"a: b"`,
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
		"extraArgs: [--force-new-cluster]":                          "separate cluster",
		"extraEnv: [{name: ETCD_FORCE_NEW_CLUSTER, value: 'true'}]": "separate cluster",
	} {
		if text, ok := render(t, values); ok || !strings.Contains(text, want) {
			t.Errorf("%s: want an error with %q, got\n%.500s", values, want, text)
		}
	}
}

func TestAlertsSeeOnlyTheirCluster(t *testing.T) {
	text, _ := render(t, "monitoring: {podMonitor: true, alerts: true}")
	_, text, _ = strings.Cut(text, "kind: PrometheusRule\n")
	var object struct {
		Spec struct {
			Groups []struct{ Rules []struct{ Expr string } }
		}
	}
	if err := yaml.Unmarshal([]byte(text), &object); err != nil || len(object.Spec.Groups) == 0 {
		t.Fatalf("no rules: %v", err)
	}
	scoped, metric := regexp.MustCompile(`\w+\{quartet="shop/db-quartet"[^{}]*\}`), regexp.MustCompile(`\bup\b|\{|\w+_\w+_\w+\b($|[^(])`)
	for _, group := range object.Spec.Groups {
		for _, rule := range group.Rules {
			if metric.MatchString(scoped.ReplaceAllString(rule.Expr, "")) {
				t.Errorf("a metric is not limited to the cluster in %s", rule.Expr)
			}
		}
	}
}
