package bench

import (
	"bytes"
	"encoding/csv"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/test/tier"
)

func TestTableNamesTheEnginesOfAMixedCluster(t *testing.T) {
	tier.Slow.Require(t)
	cfg := DefaultConfig()
	cfg.Targets, cfg.Members, cfg.Engine = []harness.Kind{harness.Compact}, 2, "badger,pebble"
	cfg.Workloads, cfg.Conns, cfg.Clients, cfg.Total = []string{"put"}, 1, 1, 10
	rows, err := Run(t.Context(), cfg, slog.New(slog.DiscardHandler))
	must(t, err)
	var table bytes.Buffer
	must(t, WriteMarkdown(&table, cfg, rows))
	if len(rows) != 1 || rows[0].Target != "compact" || !strings.HasSuffix(table.String(), "| badger+pebble |\n") {
		t.Errorf("want one row of compact with both engines, got\n%s", &table)
	}
}

func TestOnlyEnginesThatRunAreNamed(t *testing.T) {
	for _, c := range []struct {
		kind    harness.Kind
		members int
		want    string
	}{
		{harness.Compact, 3, "pebble+badger"},
		{harness.Compact, 1, "pebble"},
		{harness.Split, 3, "pebble"},
		{harness.Up, 3, "pebble"},
		{harness.Etcd37, 3, ""},
	} {
		if got := enginesOf(harness.Options{Kind: c.kind, Members: c.members, Engine: "pebble,badger"}); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestCompareEnginesMeasuresEachEngineInItsOwnCluster(t *testing.T) {
	tier.Slow.Require(t)
	dir := t.TempDir()
	program, err := harness.NewBinaries(dir).Of(t.Context(), harness.Compact)
	must(t, err)
	path := filepath.Join(dir, "results.csv")
	cmd := Command(nil)
	cmd.SetArgs([]string{"--quartet-binary", program, "--csv", path, "--compare-engines=all",
		"--members=1", "--workloads=put", "--conns=1", "--clients=1", "--total=10"})
	cmd.SetOut(t.Output())
	cmd.SetErr(t.Output())
	must(t, cmd.ExecuteContext(t.Context()))
	text, err := os.ReadFile(path)
	must(t, err)
	records, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
	must(t, err)
	if len(records) != 3 {
		t.Fatalf("want a header and two rows, got\n%s", text)
	}
	for i, engine := range []string{"badger", "pebble"} {
		cell := func(column string) string { return records[i+1][slices.Index(records[0], column)] }
		if cell("target") != "compact:"+engine || cell("engine") != engine || cell("data_bytes") == "0" {
			t.Errorf("want a row of %s with its disk space, got\n%s", engine, text)
		}
	}
}

func TestCompareEnginesStartsEtcdOnce(t *testing.T) {
	cfg := DefaultConfig()
	cfg.TargetList, cfg.compared = "split,etcd37", []string{"pebble", "memory"}
	must(t, cfg.Validate())
	var got []string
	for _, opts := range cfg.clusters(nil) {
		got = append(got, string(opts.Kind)+":"+enginesOf(opts))
	}
	if want := []string{"split:pebble", "split:memory", "etcd37:"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCompareEnginesMeasuresEachEngineOnce(t *testing.T) {
	cfg := DefaultConfig()
	cfg.compared = []string{"pebble", "all", "memory", "memory"}
	must(t, cfg.Validate())
	if want := []string{"pebble", "badger", "memory"}; !slices.Equal(cfg.compared, want) {
		t.Errorf("got %q, want %q", cfg.compared, want)
	}
}
