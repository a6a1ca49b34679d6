package prometheus

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// noLabel is the value of a dashboard's variable for the targets that lack the label. As a pattern, it matches only "".
const noLabel = "()"

type dashboard struct {
	Panels     []struct{ Targets []struct{ Expr string } }
	Templating struct {
		List []struct{ Name, Query, Regex string }
	}
}

// dashboardChoice is a cluster: the labels of its targets, and the values of the variables that select it.
type dashboardChoice struct{ labels, cluster, quartet string }

var dashboardChoices = []dashboardChoice{
	{``, noLabel, noLabel},
	{`cluster="a",`, "a", noLabel},
	{`quartet="ns/q",`, noLabel, "ns/q"},
	{`cluster="a",quartet="ns/q",`, "a", "ns/q"},
}

func (c dashboardChoice) expand(query string) string {
	return strings.NewReplacer("$cluster", c.cluster, "$quartet", c.quartet, "$__rate_interval", "5m", "$__range", "1h").Replace(query)
}

// TestDashboardsShowOneCluster gives each cluster the same series twice: among all other clusters, and alone under
// metric names of its own. Each panel must return what its query returns on the lone copy without the variables.
func TestDashboardsShowOneCluster(t *testing.T) {
	tier.Prometheus.Require(t)
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip("promtool (Debian's prometheus) is not installed")
	}
	for _, name := range []string{"cluster", "consensusd", "gatewayd", "leased", "stored"} {
		text, err := os.ReadFile("../grafana/" + name + ".json")
		if err != nil {
			t.Fatal(err)
		}
		var board dashboard
		err = json.Unmarshal(text, &board)
		if err != nil {
			t.Fatal(err)
		}
		text, err = json.Marshal(map[string]any{"tests": []*queryTest{board.panelTest(), board.variableTest(t)}})
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "test.json")
		err = os.WriteFile(path, text, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command(promtool, "test", "rules", path).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}

// queryTest is a test group of promtool.
type queryTest struct {
	Interval string           `json:"interval"`
	Series   []map[string]any `json:"input_series"`
	Queries  []map[string]any `json:"promql_expr_test"`
}

func (q *queryTest) addSeries(series, values string) {
	q.Series = append(q.Series, map[string]any{"series": series, "values": values})
}

// expect requires that a query returns exactly these label sets, each with the value 1.
func (q *queryTest) expect(query string, labelSets ...string) {
	var samples []map[string]any
	for _, set := range labelSets {
		samples = append(samples, map[string]any{"labels": set, "value": 1})
	}
	q.Queries = append(q.Queries, map[string]any{"expr": query, "eval_time": "5m", "exp_samples": samples})
}

func (d dashboard) panelTest() *queryTest {
	metric := regexp.MustCompile(`\b((quartet|etcd|grpc_server|process|go)_\w+|up)\b`)
	matcher := regexp.MustCompile(`\w+=~"\$\w+",?`)
	test := &queryTest{Interval: "1m"}
	var metrics []string
	for _, panel := range d.Panels {
		for _, target := range panel.Targets {
			metrics = append(metrics, metric.FindAllString(target.Expr, -1)...)
			for i, c := range dashboardChoices {
				got := c.expand(target.Expr)
				want := c.expand(metric.ReplaceAllString(matcher.ReplaceAllString(target.Expr, ""), fmt.Sprintf("alone%d_$0", i)))
				test.expect(fmt.Sprintf("count((%s) == (%s)) / count((%[1]s) or (%[2]s))", got, want), "{}")
			}
		}
	}
	slices.Sort(metrics)
	for m, name := range slices.Compact(metrics) {
		for i, c := range dashboardChoices {
			for b, bound := range []string{"1", "2", "+Inf"} {
				series := fmt.Sprintf(`%s{%sinstance="m1",le=%q}`, name, c.labels, bound)
				values := fmt.Sprintf("0+%dx5", 60*((m+1)*(i+1)+min(b, 1)))
				test.addSeries(series, values)
				test.addSeries(fmt.Sprintf("alone%d_%s", i, series), values)
			}
		}
	}
	return test
}

// variableTest requires that the variables offer each cluster, also one that is down, and no other software.
func (d dashboard) variableTest(t *testing.T) *queryTest {
	test := &queryTest{Interval: "1m"}
	for _, c := range dashboardChoices {
		test.addSeries("quartet_consensusd_is_leader{"+c.labels+"}", "1+0x5")
	}
	test.addSeries(`up{job="member",cluster="down",quartet="ns/down"}`, "0+0x5")
	test.addSeries(`up{job="node",cluster="other"}`, "1+0x5")
	queries := map[string]string{}
	for _, v := range d.Templating.List {
		queries[v.Name] = strings.TrimPrefix(v.Query, "query_result")
		found := regexp.MustCompile(strings.Trim(v.Regex, "/")).FindStringSubmatch("{" + v.Name + `="ns/q"} 1 300000`)
		if len(found) != 2 || found[1] != "ns/q" {
			t.Errorf("the pattern of %s extracts %q", v.Name, found)
		}
	}
	for _, c := range dashboardChoices {
		test.expect(c.expand(queries["cluster"]), `{cluster="()"}`, `{cluster="a"}`, `{cluster="down"}`)
		test.expect(c.expand(queries["quartet"]), `{quartet="()"}`, `{quartet="ns/q"}`)
	}
	test.expect(dashboardChoice{cluster: "down"}.expand(queries["quartet"]), `{quartet="ns/down"}`)
	return test
}
