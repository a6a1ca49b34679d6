package prometheus

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	prom "github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/leased"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/inproc"
	"github.com/quartet-kv/quartet/services/lib/trust"
	"github.com/quartet-kv/quartet/stored"
)

var update = flag.Bool("update", false, "rewrite the references of metrics and findings, and the chart's copies of the rules and dashboards")

const (
	referencePath = "../../../docs/reference/metrics.md"
	updateCommand = "go test ./deploy/monitoring/prometheus -run TestMetricsReference -update"
)

const referenceIntro = `# Metrics

<!-- Generated from the daemons' registries by: ` + updateCommand + ` -->

A gateway serves ~/metrics~ on its client port and at ~--listen-metrics-urls~. A separate ~consensusd~, ~stored~ or ~leased~
process serves it at ~--metrics-listen~. The deployment mode determines what an endpoint contains:

| Mode | An endpoint has the metrics of | Additional labels on ~quartet_*~ metrics |
|---|---|---|
| ~quartet member~ | all four daemons | ~daemon~ |
| ~quartet up~ | one gateway and its member | ~daemon~ and ~member~, except on the gateway's metrics |
| separate daemons | one daemon | none |
| ~quartet backup run~, at ~--metrics-listen~ | the backup | none |

Metrics with etcd's names never get additional labels, and the metrics of the whole process (section "all") get none either.
If ~quartet up~ has fewer gateways than members, the ~quartet_*~ metrics of the remaining members are distributed over the gateways.

A metric with labels may be absent until the first event that it counts. Every process also serves the standard ~go_*~ and
~process_*~ metrics of the Prometheus client library.

Each section lists the metrics of the daemons in its title. A row with two names is one metric under both names.
`

// TestMetricsReference fails if the reference page does not describe the registered metrics.
func TestMetricsReference(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the metrics of the process differ between systems")
	}
	entries := map[string]*entry{}
	for name, r := range runDaemons(t) {
		for metric, e := range r.entries(t) {
			if entries[metric] == nil {
				entries[metric] = e
			}
			entries[metric].daemons = append(entries[metric].daemons, name)
		}
	}
	want := referencePage(entries)
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(referencePath); err != nil || string(got) != want {
		t.Errorf("%s is stale (read error: %v); run: %s", referencePath, err, updateCommand)
	}
}

// entry is one row of the reference.
type entry struct {
	kind, help      string
	labels, daemons []string
}

func referencePage(entries map[string]*entry) string {
	// Metrics that differ only in their names share a row.
	type row struct{ daemons, columns string }
	var rows []row
	names := map[row][]string{}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_") {
			continue
		}
		e := entries[name]
		slices.Sort(e.daemons)
		r := row{strings.Join(e.daemons, " and "), fmt.Sprintf("%s | %s | %s", e.kind, codeList(e.labels), e.help)}
		if names[r] == nil {
			rows = append(rows, r)
		}
		names[r] = append(names[r], name)
	}
	slices.SortStableFunc(rows, func(a, b row) int { return strings.Compare(a.daemons, b.daemons) })

	var page strings.Builder
	page.WriteString(strings.ReplaceAll(referenceIntro, "~", "`"))
	for i, r := range rows {
		if i == 0 || r.daemons != rows[i-1].daemons {
			fmt.Fprintf(&page, "\n## %s\n\n| Name | Type | Labels | Description |\n|---|---|---|---|\n", r.daemons)
		}
		fmt.Fprintf(&page, "| %s | %s |\n", codeList(names[r]), r.columns)
	}
	return page.String()
}

// codeList formats words as a sorted list of code spans.
func codeList(words []string) string {
	if len(words) == 0 {
		return ""
	}
	return "`" + strings.Join(slices.Sorted(slices.Values(words)), "`, `") + "`"
}

// recorder is a registry that keeps its collectors, because Gather omits vectors without series.
type recorder struct {
	*prom.Registry
	collectors []prom.Collector
}

func (r *recorder) Register(c prom.Collector) error {
	r.collectors = append(r.collectors, c)
	return r.Registry.Register(c)
}

func (r *recorder) MustRegister(collectors ...prom.Collector) {
	r.collectors = append(r.collectors, collectors...)
	r.Registry.MustRegister(collectors...)
}

// entries returns the metrics of the registry, by name.
func (r *recorder) entries(t *testing.T) map[string]*entry {
	families, err := daemon.WithEtcdNames(r).Gather()
	if err != nil {
		t.Fatal(err)
	}
	entries := map[string]*entry{}
	for _, f := range families {
		e := &entry{kind: strings.ToLower(f.GetType().String()), help: f.GetHelp()}
		for _, l := range f.Metric[0].Label {
			e.labels = append(e.labels, l.GetName())
		}
		entries[f.GetName()] = e
	}
	for _, c := range r.collectors {
		descs := make(chan *prom.Desc)
		go func() { c.Describe(descs); close(descs) }()
		for desc := range descs {
			if name, e := describe(t, c, desc); entries[name] == nil {
				if entries[name] = e; e.kind == "" {
					t.Errorf("the type of %s is unknown; make runDaemons create a series of it", name)
				}
			}
		}
	}
	return entries
}

// descText matches the text of a Desc, which has no accessors.
var descText = regexp.MustCompile(`fqName: "(\w+)", help: ("(?:[^"\\]|\\.)*"),.* variableLabels: \{(.*)\}\}`)

func describe(t *testing.T, c prom.Collector, desc *prom.Desc) (name string, e *entry) {
	m := descText.FindStringSubmatch(desc.String())
	if m == nil {
		t.Fatalf("cannot parse %s", desc)
	}
	help, err := strconv.Unquote(m[2])
	if err != nil {
		t.Fatal(err)
	}
	e = &entry{help: help, labels: strings.FieldsFunc(m[3], func(r rune) bool { return r == ',' })}
	switch c.(type) {
	case *prom.CounterVec:
		e.kind = "counter"
	case *prom.GaugeVec:
		e.kind = "gauge"
	case *prom.HistogramVec:
		e.kind = "histogram"
	}
	return m[1], e
}

// runDaemons runs a member with all optional metrics until the test ends. It returns the registry of
// each daemon, and under the name "all" the registry that each process starts with.
func runDaemons(t *testing.T) map[string]*recorder {
	const addr = "member"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	registries := map[string]*recorder{"all": {Registry: daemon.NewRegistry()}}
	registry := func(name string) *recorder {
		registries[name] = &recorder{Registry: prom.NewRegistry()}
		return registries[name]
	}
	dir, fabric, log := t.TempDir(), inproc.NewFabric(), slog.New(slog.DiscardHandler)
	// quartet_certificate_expiry_timestamp_seconds has series only with TLS.
	_, err := certs.Open(dir)
	must(err)
	trust.Track(transport.TLSInfo{TrustedCAFile: filepath.Join(dir, "ca.crt")})
	backup.NewWriter(backup.Config{}, nil, nil, log, registry("backup"))

	cc := consensusd.DefaultConfig()
	cc.Name, cc.DataDir = "m1", filepath.Join(dir, "consensus")
	cc.Members = []consensusd.Member{{Name: cc.Name, PeerURLs: []string{"inproc://" + addr}, Consensus: addr, Store: addr, Lease: addr}}
	c, err := consensusd.New(cc, consensusd.Deps{Log: log, Metrics: registry("consensusd"), Dialer: fabric})
	must(err)
	sc := stored.DefaultConfig()
	sc.DataDir, sc.MemberConsensus = filepath.Join(dir, "store"), []string{addr}
	s, err := stored.New(sc, stored.Deps{Log: log, Metrics: registry("stored"), Dialer: fabric})
	must(err)
	lc := leased.DefaultConfig()
	lc.Consensus, lc.Store = addr, addr
	l, err := leased.New(lc, leased.Deps{Log: log, Metrics: registry("leased"), Dialer: fabric})
	must(err)
	gc := gatewayd.DefaultConfig()
	gc.ClientListen, gc.Consensus, gc.ExtensiveMetrics, gc.CacheBytes = []string{"127.0.0.1:0"}, []string{addr}, true, 16<<20
	g, err := gatewayd.New(gc, gatewayd.Deps{Log: log, Metrics: registry("gatewayd"), Dialer: fabric})
	must(err)
	// quartet_gatewayd_weaker_guard has series only if the gateways differ.
	gc.Name = "weaker"
	gc.Profiles = true
	weaker, err := gatewayd.New(gc, gatewayd.Deps{Dialer: fabric})
	must(err)

	server := fabric.Server(addr)
	var stages []daemon.Stage
	for _, d := range []daemon.Service{c, s, l, weaker, g} {
		d.Register(server)
		stages = append(stages, daemon.Stage{d.Run})
	}
	stopped := make(chan error, 1)
	go func() { stopped <- daemon.RunStages(t.Context(), stages...) }()
	t.Cleanup(func() {
		defer server.Stop()
		must(<-stopped)
	})

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(g.Ready(ctx))
	conn, err := grpc.NewClient(g.Addrs()[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(err)
	defer conn.Close()
	// etcd_debugging_server_alarms is not a vector, and has series only while an alarm is active.
	_, err = pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 42, Alarm: pb.AlarmType_NOSPACE})
	must(err)
	// quartet_gatewayd_outage has series only during an outage.
	_, err = storepb.NewHandoverClient(server.Conn()).Report(ctx, &storepb.GatewayState{Name: "other", Separate: true, UnreachableNats: "nats:4222"})
	must(err)
	for {
		families, err := registries["gatewayd"].Gather()
		must(err)
		for _, family := range families {
			if family.GetName() == "quartet_gatewayd_weaker_guard" {
				return registries
			}
		}
		must(clock.Sleep(ctx, 50*time.Millisecond))
	}
}
