package prometheus

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

type rule struct {
	Alert, Expr string
	Labels      struct{ Severity string }
	Annotations struct{ Action string }
}

// readRules returns the rules of alerts.yml by name.
func readRules(t *testing.T) map[string]rule {
	var file struct{ Groups []struct{ Rules []rule } }
	text, err := os.ReadFile("alerts.yml")
	if err == nil {
		err = yaml.Unmarshal(text, &file)
	}
	if err != nil {
		t.Fatal(err)
	}
	rules := make(map[string]rule)
	for _, r := range file.Groups[0].Rules {
		rules[r.Alert] = r
	}
	return rules
}

func TestAlertsHaveTheSeverityAndRemedyOfTheirFindings(t *testing.T) {
	rules := readRules(t)
	_, excluded, _ := strings.Cut(rules["QuartetDegraded"].Expr, `kind!~"`)
	excluded, _, _ = strings.Cut(excluded, `"`)
	for _, k := range diagnosis.Catalogue() {
		for name := range strings.FieldsSeq(k.Alerts) {
			r := rules[name]
			if r.Labels.Severity != k.Severity || !strings.Contains(strings.ToLower(r.Annotations.Action), strings.ToLower(k.Remedy)) {
				t.Errorf("%s must have the severity %s, and its action must contain: %s", name, k.Severity, k.Remedy)
			}
		}
		if k.Severity == diagnosis.Ticket && k.Alerts == "" && slices.Contains(strings.Split(excluded, "|"), k.Category) {
			t.Errorf("no alert covers the finding %s", k.Name)
		}
	}
}

const findingsIntro = `# Findings

<!-- Generated from services/lib/diagnosis/catalogue.go by: %s -->

This page lists every [finding](../monitoring.md#findings). ~quartet status -w json~ has its name, and the field ~kind~,
which is also a label of ~quartet_gatewayd_findings~. A finding that *impairs* the cluster prevents the
[verdict](alerts.md#the-verdict) ~Healthy~, and fails ~quartet doctor~. Some findings print a more specific remedy.

Any page that a gateway reports also fires ~QuartetRequestsFail~, and a ticket without an alert of its own fires
~QuartetDegraded~. No gateway reports the findings about an endpoint. They come from ~quartet status~ and
~quartet doctor~, which compare the endpoints.
`

func TestFindingsReference(t *testing.T) {
	const path, command = "../../../docs/reference/findings.md", "go test ./deploy/monitoring/prometheus -run TestFindingsReference -update"
	var page strings.Builder
	fmt.Fprintf(&page, strings.ReplaceAll(findingsIntro, "~", "`"), command)
	for _, severity := range []string{diagnosis.Page, diagnosis.Ticket, diagnosis.Warning, diagnosis.Info} {
		fmt.Fprintf(&page, "\n## Severity %s\n\n| Name | Kind | Subject | Impairs | Reported when | Remedy |\n|---|---|---|---|---|---|\n", severity)
		for _, k := range diagnosis.Catalogue() {
			if k.Severity != severity {
				continue
			}
			when := k.When
			if k.Alerts != "" {
				when += " Alert: `" + strings.ReplaceAll(k.Alerts, " ", "`, `") + "`."
			}
			impairs := map[bool]string{true: "yes", false: "no"}[k.Impairs]
			fmt.Fprintf(&page, "| `%s` | `%s` | %s | %s | %s | %s |\n", k.Name, k.Category, k.Subject, impairs, when, k.Remedy)
		}
	}
	if *update {
		err := os.WriteFile(path, []byte(page.String()), 0o644)
		if err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil || string(got) != page.String() {
		t.Errorf("%s is stale (read error: %v); run: %s", path, err, command)
	}
}
