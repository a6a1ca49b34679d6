package assembly

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/daemon"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

// The counters of the work that a poll can cause.
const (
	diskSizes    = "test_disk_sizes_total"
	fullStatuses = "test_full_statuses_total"
	statuses     = "test_statuses_total"
	readIndexes  = "quartet_consensusd_read_index_total"
	storeReads   = "quartet_stored_reads_total"
)

// polledMember is a running member. It is also the connection between its daemons, and counts the statuses.
type polledMember struct {
	grpc.ClientConnInterface
	t                                 *testing.T
	url                               string
	registry                          *prometheus.Registry
	diskSizes, fullStatuses, statuses prometheus.Counter
}

func startPolledMember(t *testing.T) *polledMember {
	const addr = "member"
	server := inproc.NewServer()
	p := &polledMember{ClientConnInterface: server.Conn(), t: t, registry: prometheus.NewRegistry()}
	p.diskSizes = promauto.With(p.registry).NewCounter(prometheus.CounterOpts{Name: diskSizes})
	p.fullStatuses = promauto.With(p.registry).NewCounter(prometheus.CounterOpts{Name: fullStatuses})
	p.statuses = promauto.With(p.registry).NewCounter(prometheus.CounterOpts{Name: statuses})
	c := DefaultConfig(t.TempDir())
	c.Consensus.Name = "m1"
	c.Consensus.Members = []consensusd.Member{{Name: "m1", PeerURLs: []string{"inproc://" + addr}, Consensus: addr, Store: addr, Lease: addr}}
	c.Gateway.ClientListen = []string{"127.0.0.1:0"}
	c.Locate(Location{Name: "m1", Consensus: addr, Store: addr})
	m, err := Open(c, Deps{Log: slog.New(slog.DiscardHandler), Metrics: p.registry, Dialer: p})
	p.check(err)
	m.Register(server)
	stopped := make(chan error, 1)
	go func() { stopped <- m.Run(t.Context()) }()
	t.Cleanup(func() {
		defer server.Stop()
		p.check(<-stopped)
	})
	p.check(m.Gateway.Ready(t.Context()))
	p.url = "http://" + m.Gateway.Addrs()[0]
	return p
}

func (p *polledMember) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *polledMember) Dial(string, dial.Class) (grpc.ClientConnInterface, error) { return p, nil }

func (p *polledMember) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	err := p.ClientConnInterface.Invoke(ctx, method, args, reply, opts...)
	switch status := reply.(type) {
	case *storepb.Status:
		p.statuses.Inc()
		if status.DiskBytes > 0 {
			p.diskSizes.Inc()
		}
	case *consensuspb.Status:
		p.statuses.Inc()
		if len(status.Members) > 0 {
			p.fullStatuses.Inc()
		}
	}
	return err
}

// request returns the body of a successful response. A request with a body is a POST.
func (p *polledMember) request(path, body string) string {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(p.t.Context(), method, p.url+path, strings.NewReader(body))
	p.check(err)
	resp, err := http.DefaultClient.Do(req)
	p.check(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		p.t.Fatalf("%s: %s, %s, %v", path, resp.Status, text, err)
	}
	return string(text)
}

func (p *polledMember) counters() map[string]float64 {
	families, err := p.registry.Gather()
	p.check(err)
	values := map[string]float64{}
	for _, f := range families {
		values[f.GetName()] = f.Metric[0].GetCounter().GetValue()
	}
	return values
}

func TestPollsDoOnlyTheWorkThatTheyNeed(t *testing.T) {
	if testing.Short() {
		t.Skip("sends 1,200 requests")
	}
	const polls = 200 // enough to outweigh the daemons' own polls
	p := startPolledMember(t)
	p.request("/v3/lease/grant", `{"ID":7,"TTL":600}`)
	for _, c := range []struct {
		path, body string
		want       map[string]int
	}{
		{"/livez", "", map[string]int{statuses: 1, storeReads: 1}},
		{"/readyz", "", map[string]int{statuses: 1, storeReads: 2, readIndexes: 1}},
		{"/health", "", map[string]int{statuses: 1, storeReads: 1, readIndexes: 2}},
		{"/v3/cluster/member/list", "{}", map[string]int{statuses: 1}},
		{"/v3/maintenance/status", "{}", map[string]int{statuses: 2, diskSizes: 1}},
		{"/v3/lease/timetolive", `{"ID":7}`, map[string]int{readIndexes: 1}},
	} {
		before := p.counters()
		for range polls {
			p.request(c.path, c.body)
		}
		after := p.counters()
		for _, name := range []string{statuses, diskSizes, fullStatuses, readIndexes, storeReads} {
			got := int(after[name]-before[name]) / polls
			if got != c.want[name] {
				t.Errorf("%s adds %d to %s, want %d", c.path, got, name, c.want[name])
			}
		}
	}
}

func TestTimeToLiveHasTheCurrentRevision(t *testing.T) {
	p := startPolledMember(t)
	p.request("/v3/lease/grant", `{"ID":7,"TTL":600}`)
	for revision := 2; revision < 20; revision++ {
		p.request("/v3/kv/put", `{"key":"eA=="}`)
		got := p.request("/v3/lease/timetolive", `{"ID":7}`)
		if !strings.Contains(got, fmt.Sprintf(`"revision":"%d"`, revision)) || !strings.Contains(got, `"grantedTTL":"600"`) {
			t.Fatalf("at revision %d, got %s", revision, got)
		}
	}
}

func TestScrapeMakesFewAllocationsForEachSeries(t *testing.T) {
	const allocationsMax = 15
	p := startPolledMember(t)
	series := 0
	allocations := testing.AllocsPerRun(20, func() {
		families, err := daemon.WithEtcdNames(p.registry).Gather()
		p.check(err)
		series = 0
		for _, f := range families {
			series += len(f.Metric)
		}
	})
	t.Logf("%v allocations for %d series", allocations, series)
	if int(allocations) > allocationsMax*series {
		t.Errorf("want at most %d allocations for each series", allocationsMax)
	}
}
