package cli

import (
	"context"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// changingOverview is a gateway that returns one overview after the other, and then repeats the last.
type changingOverview struct {
	gatewaypb.UnimplementedOverviewServer
	clusters []*gatewaypb.Cluster
	asked    atomic.Int32
}

func (o *changingOverview) Get(context.Context, *gatewaypb.GetRequest) (*gatewaypb.Cluster, error) {
	return o.clusters[min(int(o.asked.Add(1)), len(o.clusters))-1], nil
}

func serveOverviews(t *testing.T, clusters ...*gatewaypb.Cluster) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	gatewaypb.RegisterOverviewServer(server, &changingOverview{clusters: clusters})
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

// ledBy returns a healthy cluster with the first size members, of which the one with the index leader leads the term.
func ledBy(leader, size int, term, leadership uint64) *gatewaypb.Cluster {
	c := healthyCluster()
	c.Term, c.Leadership, c.Members = term, leadership, c.Members[:size]
	for _, m := range c.Members {
		m.Term, m.Role = term, "follower"
	}
	c.Members[leader].Role = "leader"
	return c
}

func TestOnlyASecondQuorumPages(t *testing.T) {
	skipIfShort(t)
	type responses = []*gatewaypb.Cluster
	outdatedView := ledBy(0, 3, 3, 30) // the members are in the next term, which the gateway has not seen yet
	outdatedView.Members[1].Term, outdatedView.Members[2].Term = 4, 4
	cutOff := ledBy(0, 3, 3, 30)
	cutOff.Findings = []*gatewaypb.Finding{{Severity: "page", Name: "leader"}}
	for name, c := range map[string]struct {
		other responses // beside an endpoint at which m2 leads three members in term 4
		pages bool
	}{
		"the same leader":            {responses{ledBy(1, 3, 4, 40)}, false},
		"unknown leadership":         {responses{ledBy(1, 3, 4, 0)}, false},
		"before a membership change": {responses{ledBy(1, 2, 4, 40)}, false},
		"before an election":         {responses{ledBy(0, 3, 3, 30), ledBy(1, 3, 4, 40)}, false},
		"before two elections":       {responses{ledBy(0, 3, 3, 30), ledBy(2, 3, 5, 50)}, false},
		"outdated view":              {responses{outdatedView}, false},
		"cut off":                    {responses{cutOff}, false},
		"earlier term":               {responses{ledBy(0, 1, 3, 30)}, true},
		"later term":                 {responses{ledBy(0, 1, 9, 90)}, true},
		"same term":                  {responses{ledBy(0, 1, 4, 0)}, true},
		"clone":                      {responses{ledBy(1, 3, 4, 41)}, true},
	} {
		first := responses{ledBy(1, 3, 4, 40)}
		if last := c.other[len(c.other)-1]; !c.pages && last.Term > 4 { // within one cluster, every endpoint gets to that term
			first = append(first, last)
		}
		for _, command := range []string{"status --wait=0", "member ok-to-stop m3", "member restart-order"} {
			endpoints := serveOverviews(t, first...) + "," + serveOverviews(t, c.other...)
			code, out := execute(t.Context(), strings.Fields("quartet "+command+" --endpoints="+endpoints)...)
			if strings.Contains(out, "has a quorum of its own") != c.pages || (c.pages && code != 1) {
				t.Errorf("%s: %s exits with %d, and prints\n%s", name, command, code, out)
			}
		}
	}
}

// The two copies elect the same member in the same term.
func TestClonedMemberIsASecondQuorum(t *testing.T) {
	skipIfShort(t)
	first, err := ports.Free(4)
	if err != nil {
		t.Fatal(err)
	}
	dirs := []string{t.TempDir(), t.TempDir()}
	start := func(i int) (stop func()) {
		client := "http://" + ports.Loopback(first+i)
		return startMember(t, t.Context(), "--data-dir="+dirs[i], "--listen-client-urls="+client, "--advertise-client-urls="+client,
			"--listen-peer-urls=http://"+ports.Loopback(first+2+i), "--initial-advertise-peer-urls=http://"+ports.Loopback(first+2))
	}
	start(0)()
	err = os.CopyFS(dirs[1], os.DirFS(dirs[0]))
	if err != nil {
		t.Fatal(err)
	}
	for i := range dirs {
		defer start(i)()
		code, out := execute(t.Context(), "quartet", "status", "--wait=1m", ports.Loopback(first+i))
		if code != 0 {
			t.Fatal(out)
		}
	}
	_, out := execute(t.Context(), "quartet", "status", ports.Loopback(first), ports.Loopback(first+1))
	if !strings.HasPrefix(out, "Failing") || !strings.Contains(out, "has a quorum of its own") {
		t.Errorf("status prints\n%s", out)
	}
}

func TestOKToStopWaitsForWhatWasCommitted(t *testing.T) {
	at := func(commit, applied uint64) *gatewaypb.Cluster {
		c := healthyCluster()
		for _, m := range c.Members {
			m.Commit, m.Applied, m.Behind = commit, applied, commit-applied
		}
		return c
	}
	down := at(10, 10)
	down.Members[2].Trouble = "not responding"
	for _, c := range []struct {
		responses []*gatewaypb.Cluster
		args      string
		code      int
		want      string
	}{
		{[]*gatewaypb.Cluster{at(10, 9), at(20, 19)}, "ok-to-stop m2", 0, "ok to stop m2\n"},
		{[]*gatewaypb.Cluster{at(10, 8), at(20, 9)}, "ok-to-stop m2", 1, "member m3 is catching up"},
		{[]*gatewaypb.Cluster{at(10, 10), down}, "ok-to-stop m2", 1, "member m3 is not ready"},
		{[]*gatewaypb.Cluster{down, at(10, 10)}, "ok-to-stop m2", 1, "not ok to stop m2: 1 healthy voter would remain"},
		{[]*gatewaypb.Cluster{down, at(10, 10)}, "ok-to-stop m2 --wait=1h", 0, "ok to stop m2\n"},
		{[]*gatewaypb.Cluster{down}, "ok-to-stop --strict", 1, "member m3 is not ready (not responding)"},
		{[]*gatewaypb.Cluster{down}, "ok-to-stop", 1, "name the members"},
		{[]*gatewaypb.Cluster{down}, "ok-to-stop m9 --wait=1h", 1, "not a member"},
		{[]*gatewaypb.Cluster{down}, "restart-order", 0, "m3\nm2\nm1\n"},
	} {
		code, out := execute(t.Context(), strings.Fields("quartet member "+c.args+" --endpoints="+serveOverviews(t, c.responses...))...)
		if code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%s exits with %d, and prints\n%s", c.args, code, out)
		}
	}
}
