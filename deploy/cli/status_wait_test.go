package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// healthyCluster returns the overview of three members and one gateway. m1 leads, and is the primary lessor.
func healthyCluster() *gatewaypb.Cluster {
	c := &gatewaypb.Cluster{Term: 4, Gateways: []*gatewaypb.Gateway{{Name: "g1", Member: "m1"}}}
	for i, role := range []string{"leader", "follower", "follower"} {
		c.Members = append(c.Members, &gatewaypb.Member{
			Id: fmt.Sprint(i + 1), Name: fmt.Sprint("m", i+1), Role: role, Term: 4, Commit: 5000, Applied: 5000, Engine: "pebble", Lessor: i == 0, RaftRunning: true,
		})
	}
	return c
}

// judged completes the overview of an older release, as a survey does.
func judged(c *gatewaypb.Cluster) *gatewaypb.Cluster {
	c.Findings = gatewayd.Findings(c)
	c.Verdict = diagnosis.Judge(c)
	return c
}

func TestVerdictOnEachState(t *testing.T) {
	type overview = gatewaypb.Cluster
	finds := func(severity, kind string) func(*overview) {
		return func(c *overview) { c.Findings = []*gatewaypb.Finding{{Severity: severity, Kind: kind}} }
	}
	outage := func(process, name string) func(*overview) {
		return func(c *overview) {
			c.Outages = []*gatewaypb.Outage{{Process: process, Name: name, Detail: "is silent"}}
		}
	}
	const (
		healthy  = "Healthy: 3 members, 1 gateway"
		advisory = healthy + "; 1 finding needs attention"
		degraded = "Degraded: the cluster serves, but 1 finding needs attention"
		failing  = "Failing: 1 finding needs attention"
		lagging  = "Degraded: member m2 is catching up"
	)
	for name, state := range map[string]struct {
		change func(*overview)
		want   string
	}{
		"past repair":     {func(c *overview) { c.Members[1].Repairs = []string{"repaired its store"} }, healthy},
		"scrub":           {func(c *overview) { c.Members[1].Scrubbing = true }, healthy},
		"mixed releases":  {func(c *overview) { c.Members[1].Release = "0.7.0" }, healthy},
		"ready learner":   {func(c *overview) { c.Members[1].Role = "learner" }, healthy},
		"busy store":      {func(c *overview) { c.Members[1].Behind = diagnosis.LagMax }, healthy},
		"busy log":        {func(c *overview) { c.Members[1].Commit -= diagnosis.LagMax }, healthy},
		"recent backup":   {finds("info", "backup"), healthy},
		"late backup":     {finds("ticket", "backup"), advisory},
		"warning":         {func(c *overview) { c.Members[1].Warning = "has no TLS" }, advisory},
		"former gateway":  {outage("gatewayd", "g0"), advisory},
		"silent gateway":  {outage("gatewayd", "g1"), degraded},
		"NATS":            {outage("nats", "n"), degraded},
		"trouble":         {func(c *overview) { c.Members[1].Trouble = "store is building its index" }, degraded},
		"joining":         {func(c *overview) { c.Members[1].Role = "joining" }, degraded},
		"unreached voter": {func(c *overview) { c.Members[1].Waits = "unreachable" }, degraded},
		"unknown ticket":  {finds("ticket", "new"), degraded},
		"unknown page":    {finds("page", "new"), failing},
		"alarm":           {func(c *overview) { c.Alarms = []string{"NOSPACE"} }, failing},
		"lessor outage":   {outage("leased", "l"), failing},
		"lagging store":   {func(c *overview) { c.Members[1].Behind = diagnosis.LagMax + 1 }, lagging},
		"lagging log":     {func(c *overview) { c.Members[1].Commit -= diagnosis.LagMax + 1 }, lagging},
		"older term":      {func(c *overview) { c.Members[1].Term-- }, lagging},
		"newer term":      {func(c *overview) { c.Members[1].Term++ }, lagging},
		"no log":          {func(c *overview) { c.Members[1].Commit = 0 }, "Degraded: member m2 has not started"},
		"no store":        {func(c *overview) { c.Members[1].Engine = "" }, "Degraded: member m2 has not started"},
		"no leader":       {func(c *overview) { c.Members[0].Role = "follower" }, "Degraded: no leader is elected"},
		"no lessor":       {func(c *overview) { c.Members[0].Lessor = false }, "Degraded: no lessor is primary"},
		"follower without a leader": {func(c *overview) {
			c.Members[1].Daemons = []*gatewaypb.Daemon{{Name: "consensusd", Trouble: "no leader"}}
		}, "Degraded: member m2 is not ready (consensusd: no leader)"},
		"former gateway of 0.8.0": {func(c *overview) {
			outage("gatewayd", "g0")(c)
			finds("ticket", "outage")(c)
		}, advisory},
		"no gateway": {func(c *overview) { c.Gateways = nil }, "Degraded: no gateway is registered"},
		"new learner": {func(c *overview) {
			c.Members[1].Role = "learner"
			c.Members[1].Waits = "its log is behind"
		}, "Degraded: member m2 is not ready (its log is behind)"},
	} {
		c := healthyCluster()
		state.change(c)
		got := judged(c).Verdict
		if verdictLine(c) != state.want || (got.Problem == "") != strings.HasPrefix(state.want, "Healthy") {
			t.Errorf("%s: the verdict is %+v, want %q", name, got, state.want)
		}
	}
}

func TestWaitEndsWithTheLastCompleteAttempt(t *testing.T) {
	type attempt struct {
		cluster *gatewaypb.Cluster
		err     error
	}
	healthy := attempt{cluster: judged(healthyCluster())}
	degraded := attempt{cluster: healthyCluster()}
	degraded.cluster.Members[1].Trouble = "not responding"
	judged(degraded.cluster)
	down := attempt{err: errors.New("connection refused")}
	for name, c := range map[string]struct {
		attempts []attempt // any further attempt hangs
		took     time.Duration
		err      string
	}{
		"healthy":        {[]attempt{healthy}, 0, "<nil>"},
		"starting":       {[]attempt{down, degraded, down, healthy}, 3 * waitPause, "<nil>"},
		"degraded":       {[]attempt{down, degraded}, time.Minute, "not healthy after 1m0s: member m2: not responding"},
		"down":           {[]attempt{degraded, down}, time.Minute, "not healthy after 1m0s: connection refused"},
		"wrong password": {[]attempt{down, {err: errors.Join(down.err, rpctypes.ErrAuthFailed)}}, waitPause, "authentication failed"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				made := 0
				last, err := awaitHealth(t.Context(), time.Minute, func(ctx context.Context) (*gatewaypb.Cluster, error) {
					if made == len(c.attempts) {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					made++
					return c.attempts[made-1].cluster, c.attempts[made-1].err
				})
				if last != c.attempts[len(c.attempts)-1].cluster || time.Since(start) != c.took || !strings.Contains(fmt.Sprint(err), c.err) {
					t.Errorf("after %v, the wait returns %v and %v", time.Since(start), last, err)
				}
			})
		})
	}
}

func TestOnlyWaitMakesTheVerdictTheExitStatus(t *testing.T) {
	healthy := (&fixedOverview{cluster: healthyCluster()}).serve(t)
	failing := overviewOf("a", 1, 7, 3, "stores").serve(t)
	refusing := func(err error) string { return (&fixedOverview{err: err}).serve(t) }
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{healthy + " --wait 1h", 0, "Healthy: "},
		{healthy + " --wait 0", 0, "Healthy: "},
		{failing, 0, "Failing: "},
		{failing + " --wait 0", 1, "CLIENTS\nthe cluster is not healthy after 0s: stores: fails"},
		{healthy + " --wait -1s", 1, "0 or more"},
		{healthy + " --wait 1h --watch", 1, "exclude each other"},
		{refusing(rpctypes.ErrGRPCPermissionDenied) + " --wait 1h", 1, "permission denied"},
		{refusing(rpctypes.ErrGRPCUserEmpty) + " --wait 1h", 1, "--user"},
		{refusing(status.Error(codes.Unimplemented, "unknown service")) + " --wait 1h", 1, "the server is etcd"},
	} {
		code, out := execute(t.Context(), strings.Fields("quartet status "+c.args)...)
		if code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("status %s exits with %d, and prints\n%s", c.args, code, out)
		}
	}
	code, out := execute(t.Context(), "quartet", "status", healthy, "--wait=1h", "-w", "json")
	if code != 0 || !json.Valid([]byte(out)) {
		t.Errorf("status exits with %d, and prints\n%s", code, out)
	}
}
