package supervision

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/dial"
)

// clientURL returns the client URL in one result of members.
func clientURL(flags []string) string { return strings.TrimPrefix(flags[1], "--listen-client-urls=") }

func connect(t *testing.T, flags []string) (context.Context, *clientv3.Client) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{clientURL(flags)}, Logger: zap.NewNop()})
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(func() {
		cancel()
		client.Close()
	})
	return ctx, client
}

// startReady starts members that log JSON, and waits until they serve.
func startReady(t *testing.T, dir string, all [][]string, more ...string) (servers []*server) {
	for _, flags := range all {
		servers = append(servers, start(t, dir, append(member(flags, more...), "--log-format=json")...))
	}
	for _, s := range servers {
		s.expect("READY=1")
	}
	return servers
}

func TestStoppedMemberKeepsItsClientURLs(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	dir, all := t.TempDir(), members(t, 3, "http")
	servers := startReady(t, dir, all)
	stop(servers[2])
	const moved = "http://127.0.0.1:1"
	again := startReady(t, dir, all[2:], "--advertise-client-urls="+moved)
	waitRecorded(t, all[0], moved)
	stop(again...)
	servers[0].Kill()
	servers[1].Kill()
	startReady(t, dir, all[:2])
	ctx, client := connect(t, all[0])
	list, err := client.MemberList(ctx)
	must(t, err)
	for _, m := range list.Members {
		if m.Name == "m2" && !slices.Equal(m.ClientURLs, []string{moved}) {
			t.Errorf("the stopped member is listed as %v", m)
		}
	}
}

// waitRecorded waits until the membership at a member has a client URL.
func waitRecorded(t *testing.T, flags []string, url string) {
	dialer := dial.NewGRPC()
	defer dialer.Close()
	conn, err := dialer.Dial(strings.TrimPrefix(flags[3], "--listen-peer-urls=http://"), dial.Control)
	must(t, err)
	eventually(t, "the record of "+url, func() bool {
		status, _ := consensuspb.NewConsensusClient(conn).GetStatus(t.Context(), &consensuspb.GetStatusRequest{})
		return slices.ContainsFunc(status.GetMembers(), func(m *consensuspb.Member) bool { return slices.Contains(m.ClientUrls, url) })
	})
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func TestGRPCHealthOfAMemberOutlastsTheQuorum(t *testing.T) {
	t.Parallel()
	dir, all := t.TempDir(), members(t, 2, "http")
	servers := startReady(t, dir, all, "--heartbeat-interval=30", "--election-timeout=300")
	servers[0].waitForOutput(`"status":"SERVING"`)
	servers[1].Kill()
	eventually(t, "the loss of the quorum", func() bool {
		response, err := http.Get(clientURL(all[0]) + "/metrics")
		must(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		must(t, err)
		return regexp.MustCompile(`(?m)^quartet_gatewayd_quorum_healthy\S* 0$`).Match(body)
	})
	must(t, start(t, dir, program, "health", strings.TrimPrefix(clientURL(all[0]), "http://")).Wait(t.Context()))
}

func TestClientURLsAreAnnouncedAsInEtcd(t *testing.T) {
	t.Parallel()
	startReady(t, t.TempDir(), members(t, 1, "http"))[0].waitForOutput("serving client traffic insecurely; this is strongly discouraged!")
	startReady(t, t.TempDir(), members(t, 1, "https"), "--auto-tls", "--peer-auto-tls")[0].waitForOutput("serving client traffic securely")
}

// A start script runs a member on trial, and keeps or replaces it according to one of three lines.
func TestTrialStartLogsOneVerdict(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	const (
		belongs = "established TCP streaming connection with remote peer"
		removed = "the member has been permanently removed from the cluster"
		foreign = `"error":"cluster ID mismatch"`
	)
	dir, all := t.TempDir(), members(t, 3, "http")
	trial := func(dir, want string, more ...string) {
		t.Helper()
		s := start(t, dir, append(member(all[2], more...), "--log-format=json")...)
		s.waitForOutput(want)
		s.Kill()
		for _, line := range []string{belongs, removed, foreign} {
			if out := s.Output(); line != want && strings.Contains(out, line) {
				t.Errorf("want only %q, but the log also has %q:\n%s", want, line, out)
			}
		}
	}
	servers := startReady(t, dir, all, "--strict-reconfig-check=false")
	ctx, client := connect(t, all[0])
	status, err := client.Status(ctx, clientURL(all[2]))
	must(t, err)
	stop(servers[2])
	trial(dir, belongs)
	trial(t.TempDir(), foreign, "--initial-cluster-token=other")
	_, err = client.MemberRemove(ctx, status.Header.MemberId)
	must(t, err)
	// The peers keep connecting to a removed member until they know that a quorum has stored the removal.
	eventually(t, "a trial with only the removal", func() bool {
		s := start(t, dir, append(member(all[2]), "--log-format=json")...)
		s.waitForOutput(removed)
		s.Kill()
		out := s.Output()
		return !strings.Contains(out, belongs) && !strings.Contains(out, foreign)
	})

	// A wiped member that cannot join must look empty to the next run of the script.
	data := filepath.Join(dir, "m2.etcd")
	must(t, os.RemoveAll(filepath.Join(data, "consensus")))
	must(t, os.RemoveAll(filepath.Join(data, "store")))
	start(t, dir, member(all[2], "--initial-cluster-state=existing")...).expectFailure()
	if _, err := os.Stat(filepath.Join(data, "member")); err == nil {
		t.Error("the placeholder has outlasted the data")
	}
}
