package cli

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// fixedOverview is a gateway that returns one overview or one error. With neither, it never responds.
type fixedOverview struct {
	gatewaypb.UnimplementedOverviewServer
	cluster *gatewaypb.Cluster
	err     error
}

func (o *fixedOverview) Get(ctx context.Context, _ *gatewaypb.GetRequest) (*gatewaypb.Cluster, error) {
	if o.cluster == nil && o.err == nil {
		<-ctx.Done()
	}
	return o.cluster, o.err
}

func (o *fixedOverview) serve(t *testing.T) string { return o.serveAt(t, "127.0.0.1:0") }

// serveAt serves until the test ends, and returns the address. The gateway refuses any login.
func (o *fixedOverview) serveAt(t *testing.T, addr string) string {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	gatewaypb.RegisterOverviewServer(server, o)
	etcdserverpb.RegisterAuthServer(server, &learnerAuth{})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

// overviewOf returns a gateway that reaches some members, and has a page of each kind.
func overviewOf(id string, epoch, history uint64, running int, kinds ...string) *fixedOverview {
	c := &gatewaypb.Cluster{Id: id, Epoch: epoch, History: history}
	for i := range 3 {
		c.Members = append(c.Members, &gatewaypb.Member{Name: fmt.Sprint("m", i), Role: "follower", RaftRunning: i < running})
	}
	for _, kind := range kinds {
		f := &gatewaypb.Finding{Severity: "page", Name: kind, Kind: kind, Subject: kind, Detail: "fails"}
		if kind == "quorum" {
			c.Advice = "run quartet member recover --force-new-cluster"
			f.Remedy = c.Advice
		}
		c.Findings = append(c.Findings, f)
	}
	return &fixedOverview{cluster: judged(c)}
}

func TestStatusAndDoctorReportFromAnEndpointWithAQuorum(t *testing.T) {
	t.Parallel() // it waits for a timeout
	for name, c := range map[string]struct {
		other *fixedOverview
		want  string // how status begins its finding about the other endpoint
	}{
		"healthy":             {overviewOf("a", 1, 7, 2), ""},
		"unknown history":     {overviewOf("a", 0, 0, 2), ""},
		"cut off":             {overviewOf("a", 1, 7, 1, "quorum"), "DEGRADED endpoint %s: is cut off"},
		"too old":             {&fixedOverview{cluster: &gatewaypb.Cluster{Id: "a"}}, "DEGRADED endpoint %s: get the cluster status"},
		"without a leader":    {overviewOf("a", 1, 7, 3, "leader"), "DEGRADED endpoint %s: is cut off"},
		"without a store":     {overviewOf("a", 1, 7, 3, "stores"), "FAILING endpoint %s: stores: fails"},
		"a page of its own":   {overviewOf("a", 1, 7, 1, "session"), "FAILING endpoint %s: session: fails"},
		"forced":              {overviewOf("a", 2, 8, 1), "FAILING endpoint %s: serves a different history"},
		"bootstrapped again":  {overviewOf("a", 1, 8, 1), "FAILING endpoint %s: serves a different history"},
		"old and cut off":     {overviewOf("a", 1, 6, 1, "quorum"), "FAILING endpoint %s: serves a different history"},
		"another cluster":     {overviewOf("b", 0, 0, 1), "FAILING endpoint %s: serves a different history"},
		"refuses the request": {&fixedOverview{err: rpctypes.ErrGRPCPermissionDenied}, "DEGRADED endpoint %s: get the cluster status"},
		"frozen":              {&fixedOverview{}, "DEGRADED endpoint %s: has returned no status"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serving := overviewOf("a", 1, 7, 2).serve(t)
			other := c.other.serve(t)
			var commands sync.WaitGroup // each command waits for a frozen endpoint, so they run at the same time
			defer commands.Wait()
			for _, endpoints := range []string{serving + "," + other, other + "," + serving} {
				commands.Go(func() {
					code, out := execute(t.Context(), "quartet", "status", endpoints)
					out = strings.ReplaceAll(out, "\n  ", " ")
					marks := strings.Count(out, "FAILING") + strings.Count(out, "DEGRADED")
					if code != 0 || marks != min(len(c.want), 1) || !strings.Contains(out, strings.Replace(c.want, "%s", other, 1)) || strings.Contains(out, "force") {
						t.Errorf("status exits with %d, and prints\n%s", code, out)
					}
				})
			}
			all, _ := diagnose(t, other, serving)
			named := slices.ContainsFunc(all, func(f finding) bool { return f.Wrong && f.Check == "endpoint "+other })
			if (c.want != "" && !named) || strings.Contains(fmt.Sprint(all), "force") {
				t.Errorf("doctor finds %+v", all)
			}
		})
	}
}

// unhealthyEndpoint returns an endpoint that has been asked with a password, and has responded only to /health.
func unhealthyEndpoint(t *testing.T, reason string) *surveyed {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, fmt.Sprintf(`{"health":"false","reason":%q}`, reason), http.StatusServiceUnavailable)
	}))
	defer server.Close()
	e := &surveyed{endpoint: "other", config: clientv3.Config{
		Endpoints: []string{server.URL}, Username: "root", Password: "secret", DialTimeout: time.Second, Logger: zap.NewNop(),
	}}
	e.ask(t.Context())
	return e
}

func TestEndpointThatCannotLogInWithoutALeaderIsCutOff(t *testing.T) {
	serving := &surveyed{endpoint: "serving", cluster: overviewOf("a", 1, 7, 2).cluster}
	// After a cut in one direction, the member still knows its leader, and only the read fails.
	for _, reason := range []string{"RAFT NO LEADER", "RANGE ERROR:rpc error: code = Unavailable desc = etcdserver: no leader"} {
		other := unhealthyEndpoint(t, reason)
		_, detail := other.compare(serving)
		if strings.Contains(other.err.Error(), "--cacert") || !strings.Contains(detail, "is cut off") {
			t.Errorf("the error is %v, and the finding %q", other.err, detail)
		}
	}
}

func TestLoginWithoutAQuorumLeadsToTheMembers(t *testing.T) {
	e := unhealthyEndpoint(t, "RAFT NO LEADER")
	found, _ := e.check(t.Context())
	if strings.Contains(found[0].Remedy, "--cacert") || !strings.Contains(found[0].Remedy, "start any stopped member") {
		t.Errorf("doctor finds %+v", found)
	}
	_, err := survey{e}.report()
	if !strings.Contains(fmt.Sprint(err), "start any stopped member") {
		t.Errorf("status fails with %v", err)
	}
}

// learnerAuth refuses a login as a learner does.
type learnerAuth struct {
	etcdserverpb.UnimplementedAuthServer
}

func (*learnerAuth) Authenticate(context.Context, *etcdserverpb.AuthenticateRequest) (*etcdserverpb.AuthenticateResponse, error) {
	return nil, rpctypes.ErrGRPCNotSupportedForLearner
}

func TestLearnerThatRefusesTheLoginIsNoFailure(t *testing.T) {
	learner := (&fixedOverview{}).serve(t)
	e := &surveyed{endpoint: learner, config: clientv3.Config{
		Endpoints: []string{learner}, Username: "root", Password: "secret", DialTimeout: askMax, Logger: zap.NewNop(),
	}}
	e.ask(t.Context())
	_, detail := e.compare(&surveyed{cluster: overviewOf("a", 1, 7, 3).cluster})
	found, _ := e.check(t.Context())
	if detail != "" || found[0].Wrong {
		t.Errorf("status finds %q, and doctor %+v", detail, found)
	}
}

func TestWatchedEndpointReturnsWithoutTheBackoff(t *testing.T) {
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	long := grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Hour, MaxDelay: time.Hour}})
	e := &surveyed{config: clientv3.Config{Endpoints: []string{ports.Loopback(port)}, DialOptions: []grpc.DialOption{long}, Logger: zap.NewNop()}}
	defer survey{e}.close()
	e.ask(t.Context())
	overviewOf("a", 1, 7, 3).serveAt(t, ports.Loopback(port))
	for end := time.Now().Add(askMax); e.cluster == nil; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal(e.err)
		}
		e.ask(t.Context())
	}
}

func TestWaitingEndpointDoesNotBlameTheFlags(t *testing.T) {
	waiting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(gatewayd.WaitingHeader, "true")
		http.Error(w, "joining", http.StatusServiceUnavailable)
	}))
	defer waiting.Close()
	e := &surveyed{endpoint: "new", config: clientv3.Config{Endpoints: []string{waiting.URL}}}
	e.ask(t.Context())
	kind, detail := e.compare(&surveyed{cluster: overviewOf("a", 1, 7, 2).cluster})
	if !strings.Contains(detail, "joining") || !strings.HasPrefix(kind.Remedy, "keep it running") {
		t.Errorf("the finding is %q, with the remedy %q", detail, kind.Remedy)
	}
}

func TestDoctorDoesNotSurveyFrozenEndpoints(t *testing.T) {
	t.Parallel() // it waits for a timeout
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	all, _ := diagnose(t, frozen.Addr().String())
	last := all[len(all)-1]
	if !last.Wrong || !strings.HasPrefix(last.Result, "does not respond within") {
		t.Errorf("doctor finds %+v", all)
	}
}

func TestOnlySeveralEndpointsWithoutAQuorumLeadToTheRecovery(t *testing.T) {
	first := overviewOf("a", 1, 7, 1, "quorum").serve(t)
	second := overviewOf("a", 1, 7, 1, "quorum").serve(t)
	for endpoints, want := range map[string]bool{first: false, first + "," + second: true} {
		_, out := execute(t.Context(), "quartet", "status", endpoints)
		if strings.Contains(out, "troubleshooting.md") != want || strings.Count(out, "--force-new-cluster") != 1 || strings.Contains(out, "is cut off") {
			t.Errorf("the status of %s is\n%s", endpoints, out)
		}
	}
}

func TestRowsThatAreOKHaveNoAdvice(t *testing.T) {
	c := overviewOf("a", 1, 7, 3).cluster
	for ; len(c.Members) > 0; c.Members = c.Members[1:] {
		for _, f := range judgeCluster(judged(c)) {
			if !f.Wrong && !f.Warning && f.Remedy != "" {
				t.Errorf("%d members: %+v", len(c.Members), f)
			}
		}
	}
}

func TestSlowLoginKeepsTheCauseOfItsFailedConnection(t *testing.T) {
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	serving := &surveyed{config: clientv3.Config{Endpoints: []string{overviewOf("a", 1, 7, 2).serve(t)}, Logger: zap.NewNop()}}
	dead := &surveyed{config: clientv3.Config{
		Endpoints: []string{ports.Loopback(port)}, Username: "root", Password: "secret", DialTimeout: askMax, Logger: zap.NewNop(),
	}}
	s := survey{serving, dead}
	defer s.close()
	c, err := s.ask(t.Context())
	if err != nil || !strings.Contains(fmt.Sprint(c.Findings), "connection refused") {
		t.Errorf("the findings are %v, and the error %v", c.GetFindings(), err)
	}
}
