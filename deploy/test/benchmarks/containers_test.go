package main

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

func TestScorecardComparesComposeWithEtcdInContainers(t *testing.T) {
	c := scorecard{Clusters: bench.Clusters{Targets: []harness.Kind{harness.Compose, harness.Etcd37, harness.Etcd37Docker}}}
	if others := c.contenders(scenario{separate: true}, nil); len(others) != 1 || others[0].kind != harness.Etcd37 {
		t.Errorf("a scenario that does not support containers runs on %v", others)
	}
	contenders := c.contenders(scenario{containers: true}, nil)
	figures := []score{{workload: "w", measure: "cost", betterEtcd: true}}
	var got strings.Builder
	must(t, writeScorecard(&got, scoreLines(figures, contenders, [][][]float64{{{4}}, {{2}}, {{8}}})))
	const want = `| workload | mode | measure | quartet | etcd37 | etcd37-docker |
|---|---|---|---|---|---|
| w | compose | cost | 4 (0.50×) | 2 | 8 |
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}
