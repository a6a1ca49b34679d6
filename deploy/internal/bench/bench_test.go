package bench

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

// TestMain has the test's own program be the one that lists keys.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "bench" {
		root := &cobra.Command{}
		root.AddCommand(Command())
		if root.Execute() != nil {
			os.Exit(1)
		}
		return
	}
	m.Run()
}

func TestValidateReportsEveryViolation(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Clients, cfg.At, cfg.Workloads = 0, "moon", []string{"sleep"}
	err := cfg.Validate()
	for _, part := range []string{"--clients 0", `--at "moon"`, `"sleep"`, "--targets"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not name %q", err, part)
		}
	}
}

func TestPercentileIsNearestRank(t *testing.T) {
	values := []time.Duration{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
	for p, want := range map[float64]time.Duration{1: 1, 50: 5, 99: 10, 100: 10} {
		if got := percentile(values, p); got != want {
			t.Errorf("p%v: %d, want %d", p, got, want)
		}
	}
}

func TestRatiosAreToTheBetterEtcd(t *testing.T) {
	rows := []Row{
		{Workload: "put", Target: "compact", PerSecond: 200, ServerCPU: 50},
		{Workload: "put", Target: "etcd37", PerSecond: 50, ServerCPU: 100},
		{Workload: "put", Target: "etcd34", PerSecond: 100, ServerCPU: 200},
		{Workload: "get", Target: "etcd34", PerSecond: 1, ServerCPU: 1},
	}
	addRatios(rows)
	if rows[0].SpeedRatio != 2 || rows[0].CPURatio != 0.5 {
		t.Errorf("ratios %v and %v, want 2 and 0.5", rows[0].SpeedRatio, rows[0].CPURatio)
	}
}

func TestResultsOfSplitClustersSayThatTheyLackTLS(t *testing.T) {
	for target, split := range map[string]bool{"split": true, "split:pebble": true, "compact": false} {
		rows := []Row{{Workload: "put", Target: target, PerSecond: 1}}
		points := []Point{{Row: rows[0]}}
		kind := harness.Kind(target)
		for name, write := range map[string]func(io.Writer) error{
			"table":       func(w io.Writer) error { return WriteMarkdown(w, DefaultConfig(), rows) },
			"plot":        func(w io.Writer) error { return Plot(w, rows) },
			"growth":      func(w io.Writer) error { return WriteGrowth(w, points) },
			"growth plot": func(w io.Writer) error { return PlotGrowth(w, points) },
			"counts":      func(w io.Writer) error { return writeCounts(w, []countLine{{target: target}}, false) },
			"leases":      func(w io.Writer) error { return WriteLeases(w, DefaultLeases(), []LeaseCosts{{Target: kind}}) },
			"meanwhile": func(w io.Writer) error {
				return WriteMeanwhile(w, DefaultMeanwhile(), []Interference{{Event: "list", Target: target}})
			},
		} {
			var out strings.Builder
			must(t, write(&out))
			if strings.Contains(out.String(), splitNote) != split {
				t.Errorf("%s of %s:\n%s", name, target, &out)
			}
		}
		var out strings.Builder
		must(t, WriteCSV(&out, rows))
		if !strings.Contains(out.String(), ",daemon_tls\n") || strings.HasSuffix(out.String(), ",false\n") != split {
			t.Errorf("CSV of %s:\n%s", target, &out)
		}
	}
	var out strings.Builder
	must(t, WriteGateways(&out, DefaultGateways(), nil))
	if !strings.Contains(out.String(), splitNote) {
		t.Errorf("gateways:\n%s", &out)
	}
}

// TestEveryWorkloadRuns measures a small load of each kind on an etcd.
func TestEveryWorkloadRuns(t *testing.T) {
	tier.Etcd.Require(t)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cfg := DefaultConfig()
	cfg.Targets, cfg.Members = []harness.Kind{harness.Etcd34}, 1
	cfg.Conns, cfg.Clients, cfg.Total, cfg.Keys, cfg.Watchers = 2, 10, 200, 300, 10
	cfg.Workloads = workloadNames()
	rows, err := Run(ctx, cfg, slog.New(slog.DiscardHandler))
	if errors.Is(err, harness.ErrUnavailable) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	if len(rows) != len(workloadNames()) {
		t.Fatalf("%d rows, want %d", len(rows), len(workloadNames()))
	}
	for _, r := range rows {
		if r.PerSecond <= 0 || r.P50 <= 0 || r.P99 < r.P50 || r.P999 < r.P99 || r.PeakRSS <= 0 {
			t.Errorf("%+v", r)
		}
	}
	var md, table bytes.Buffer
	if err := errors.Join(WriteMarkdown(&md, cfg, rows), WriteCSV(&table, rows)); err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(table.String(), "\n"); n != len(rows)+1 {
		t.Errorf("CSV of %d lines for %d rows", n, len(rows))
	}
	t.Log(md.String())
}

// TestEveryEventHappens lets each event happen to a small etcd.
func TestEveryEventHappens(t *testing.T) {
	tier.Long.Require(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cfg := DefaultMeanwhile()
	cfg.Targets, cfg.Members, cfg.Quartet = []harness.Kind{harness.Etcd34}, 1, os.Args[0]
	cfg.Rate, cfg.Rest, cfg.Last, cfg.Keys, cfg.Leases, cfg.FillMiB = 100, 300*time.Millisecond, time.Second, 300, 20, 1
	cfg.Revisions = 300
	rows, err := RunMeanwhile(ctx, cfg, slog.New(slog.DiscardHandler))
	if errors.Is(err, harness.ErrUnavailable) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	if len(rows) != len(eventNames()) {
		t.Fatalf("%d rows, want %d", len(rows), len(eventNames()))
	}
	for _, r := range rows {
		for phase, s := range r.Puts {
			if phase != during && (s.P50 <= 0 || s.Max < s.P99 || r.Events[phase].P50 <= 0) { // an event may be over at once
				t.Errorf("%s, phase %d: %+v", r.Event, phase, s)
			}
		}
	}
	var md bytes.Buffer
	if err := WriteMeanwhile(&md, cfg, rows); err != nil {
		t.Fatal(err)
	}
	t.Log(md.String())
}

func TestGateways(t *testing.T) {
	tier.Long.Require(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cfg := DefaultGateways()
	cfg.Keys, cfg.Rate = 1, 20
	cfg.Members, cfg.Counts, cfg.Watchers, cfg.Rate, cfg.Last = 1, []int{2}, 5, 50, 500*time.Millisecond
	all, err := RunGateways(ctx, cfg, slog.New(slog.DiscardHandler))
	if errors.Is(err, harness.ErrUnavailable) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	if len(all) != 1 || all[0].Events <= 0 || len(all[0].CPU) != len(roles) {
		t.Errorf("measured %+v", all)
	}
	var md bytes.Buffer
	if err := WriteGateways(&md, cfg, all); err != nil {
		t.Fatal(err)
	}
	t.Log(md.String())
}

func TestGrowthIsMeasuredAndDrawn(t *testing.T) {
	tier.Long.Require(t)
	cfg := DefaultGrowth()
	cfg.Targets, cfg.Of, cfg.Sizes, cfg.Last = []harness.Kind{harness.Compact}, []string{"leases", "revisions"}, []int{77}, 300*time.Millisecond
	points, err := RunGrowth(t.Context(), cfg, slog.New(slog.DiscardHandler))
	if err != nil || len(points) != 2 {
		t.Fatalf("%+v, %v", points, err)
	}
	var svg bytes.Buffer
	must(t, PlotGrowth(&svg, points))
	var drawn struct {
		Texts []string `xml:"text"`
	}
	must(t, xml.Unmarshal(svg.Bytes(), &drawn))
	for _, p := range points {
		for _, want := range []string{"77", figure(p.PerSecond), figure(p.Restart.Seconds()), figure(micros(p.Page) / 1000)} {
			if !slices.Contains(drawn.Texts, want) {
				t.Errorf("%s of %+v is not among %q", want, p, drawn.Texts)
			}
		}
	}
}

func TestLeases(t *testing.T) {
	tier.Long.Require(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cfg := DefaultLeases()
	cfg.targets, cfg.Leases, cfg.Last = "up", 100, time.Second
	all, err := RunLeases(ctx, cfg, slog.New(slog.DiscardHandler))
	if errors.Is(err, harness.ErrUnavailable) && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	if err != nil || len(all) != 1 || all[0].Renewals <= 0 || all[0].Grants[before].Max <= 0 {
		t.Fatalf("measured %+v, %v", all, err)
	}
	if err := WriteLeases(t.Output(), cfg, all); err != nil {
		t.Fatal(err)
	}
}
