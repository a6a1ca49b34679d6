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
	return judged(c)
}

// judged adds the verdict to an overview.
func judged(c *gatewaypb.Cluster) *gatewaypb.Cluster {
	c.Verdict = diagnosis.Judge(c)
	return c
}

// withFinding adds a finding about the named part to an overview, and judges the overview.
func withFinding(c *gatewaypb.Cluster, k diagnosis.Kind, name, detail string) *gatewaypb.Cluster {
	(*diagnosis.List)(&c.Findings).Add(k, name, detail)
	return judged(c)
}

func TestWaitEndsWithTheLastCompleteAttempt(t *testing.T) {
	type attempt struct {
		cluster *gatewaypb.Cluster
		err     error
	}
	healthy := attempt{cluster: healthyCluster()}
	degraded := attempt{cluster: withFinding(healthyCluster(), diagnosis.MemberDown, "m2", "not responding")}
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

func TestOverviewWithoutAVerdictIsRefusedAtOnce(t *testing.T) {
	c := healthyCluster()
	c.Verdict = nil
	old := (&fixedOverview{cluster: c}).serve(t)
	for _, command := range []string{
		"status", "status -w json", "status --wait=1h",
		"member ok-to-stop m2 --wait=1h", "member restart-order --wait=1h", "member retain m1 m2 --timeout=1h",
	} {
		code, out := execute(t.Context(), strings.Fields("quartet "+command+" --endpoints="+old)...)
		if code == 0 || !strings.Contains(out, "0.8.0 or older") || !strings.Contains(out, "upgrade the cluster") {
			t.Errorf("%s exits with %d, and prints\n%s", command, code, out)
		}
	}
}
