package prometheus

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/quartet-kv/quartet/deploy/internal/testcache"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

type rule struct {
	Alert, Expr string
	For         time.Duration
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

// generalAlerts fire for the findings of one severity, whatever their kind.
var generalAlerts = []string{"QuartetRequestsFail", "QuartetDegraded"}

// alertsWithoutFinding report a rate, a trend or a past event. The status has no finding for these, so none may page.
var alertsWithoutFinding = []string{
	"QuartetGatewayNeedsStores", "QuartetLeaderChanges", "QuartetSlowLog", "QuartetMemberRepaired", "QuartetIndexRebuilt",
	"QuartetScrubOverdue", "QuartetWritesLeftOpen", "QuartetFailedCalls", "QuartetBackupFailing", "QuartetBackupGaps",
}

// TestCatalogueGivesEachAlertItsSeverity starts from the rules, so that no alert can stay outside the catalogue. The tests
// TestSignalsOf... check with real faults that an alert belongs to the finding under which it is declared.
func TestCatalogueGivesEachAlertItsSeverity(t *testing.T) {
	rules := readRules(t)
	severities := map[string]string{}
	for _, name := range alertsWithoutFinding {
		severities[name] = diagnosis.Ticket
	}
	for _, name := range generalAlerts {
		_, selected, _ := strings.Cut(rules[name].Expr, `quartet_gatewayd_findings{severity="`)
		severities[name], _, _ = strings.Cut(selected, `"`)
	}
	for _, k := range diagnosis.Catalogue() {
		for name := range strings.FieldsSeq(k.Alerts) {
			severities[name] = k.Severity
		}
		if e := k.Escalation; e.Alert != "" {
			severities[e.Alert] = diagnosis.Page
			if rules[e.Alert].For != e.After {
				t.Errorf("%s fires after %v, but the finding %s escalates after %v", e.Alert, rules[e.Alert].For, k.Name, e.After)
			}
		}
	}
	for name, r := range rules {
		want, declared := severities[name]
		if !declared {
			t.Errorf("%s belongs to no finding; name it in the catalogue, under each finding whose condition fires it", name)
		} else if r.Labels.Severity != want {
			t.Errorf("%s has the severity %s, want %s", name, r.Labels.Severity, want)
		}
	}
}

func TestReferenceListsEachAlertUnderItsSeverity(t *testing.T) {
	testcache.Disable()
	text, err := os.ReadFile("../../../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	pages, tickets, _ := strings.Cut(string(text), "### Tickets")
	for name, r := range readRules(t) {
		section := tickets
		if r.Labels.Severity == diagnosis.Page {
			section = pages
		}
		if !strings.Contains(section, "\n| `"+name+"` |") {
			t.Errorf("alerts.md does not list %s under the severity %s", name, r.Labels.Severity)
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
			if e := k.Escalation; e.Alert != "" {
				when += fmt.Sprintf(" `%s` pages after %.0f min if %s.", e.Alert, e.After.Minutes(), e.When)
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
