package bench

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/deploy/harness"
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
