package main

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

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestResultsOfSplitClustersSayThatTheyLackTLS(t *testing.T) {
	for target, split := range map[string]bool{"split": true, "split:pebble": true, "compact": false} {
		points := []Point{{Row: bench.Row{Workload: "put", Target: target, PerSecond: 1}}}
		kind := harness.Kind(target)
		for name, write := range map[string]func(io.Writer) error{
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
			if strings.Contains(out.String(), bench.SplitNote) != split {
				t.Errorf("%s of %s:\n%s", name, target, &out)
			}
		}
	}
	var out strings.Builder
	must(t, WriteGateways(&out, DefaultGateways(), nil))
	if !strings.Contains(out.String(), bench.SplitNote) {
		t.Errorf("gateways:\n%s", &out)
	}
}

// TestEveryEventHappens lets each event happen to a small etcd.
func TestEveryEventHappens(t *testing.T) {
	tier.Long.Require(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cfg := DefaultMeanwhile()
	cfg.Targets = []harness.Kind{harness.Etcd34}
	cfg.Members = 1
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
		for _, want := range []string{"77", bench.Figure(p.PerSecond), bench.Figure(p.Restart.Seconds()), bench.Figure(bench.Micros(p.Page) / 1000)} {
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
	cfg.TargetList, cfg.Leases, cfg.Last = "up", 100, time.Second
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
