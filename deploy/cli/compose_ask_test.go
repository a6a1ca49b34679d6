package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/deploy/embedded"
	"github.com/quartet-kv/quartet/gatewayd"
)

func TestComposeRecord(t *testing.T) {
	for _, c := range []struct {
		name, peers, prefix string
		learner             bool
		want                string
	}{
		{"m4", "https://consensusd-4:2480", "", false, "4 voter standard"},
		{"m12", "https://consensusd-12:2480", "", true, "12 learner standard"},
		{"", "https://consensusd-4:2480", "", false, "4 unstarted standard"},
		{"m4", "https://quartet-consensusd-4:2480", "quartet-", false, "4 voter standard"},
		{"m4", "https://consensusd-4:2480", "quartet-", false, "4 voter custom"},
		{"m5", "https://consensusd-5.:2480", "", false, "5 voter custom"},
		{"m4", "https://consensusd-4:2480 https://other:2480", "", false, "4 voter custom"},
		{"m4", "https://consensusd-1:2481", "", false, "4 voter custom"},
		{"other", "https://consensusd-4:1", "", false, "4 voter custom"},
		{"a m4 voter", "https://other:2480", "", false, "0 voter custom"},
	} {
		got := composeRecord(&pb.Member{ID: 0xab, Name: c.name, PeerURLs: strings.Fields(c.peers), IsLearner: c.learner}, c.prefix)
		if got != "ab "+c.want {
			t.Errorf("%+v has the record %q", c, got)
		}
	}
}

// TestComposeAskExitsAsTheScriptsExpect takes the statuses from members.sh. The public commands must exit with 1 instead.
func TestComposeAskExitsAsTheScriptsExpect(t *testing.T) {
	skipIfShort(t)
	script, err := os.ReadFile("../docker/members.sh")
	if err != nil {
		t.Fatal(err)
	}
	statuses := map[string]string{"success": "0", "failure": "1"}
	for _, m := range regexp.MustCompile(`(?m)^exit_(\w+)=(\d+)$`).FindAllStringSubmatch(string(script), -1) {
		statuses[m[1]] = m[2]
	}
	expect := func(want, endpoint, args string) string {
		t.Helper()
		args += " --endpoints=" + endpoint
		code, out := execute(t.Context(), strings.Fields("quartet compose-ask "+args)...)
		if fmt.Sprint(code) != statuses[want] {
			t.Errorf("%s exits with %d, want %s:\n%s", args, code, want, out)
		}
		if !strings.HasPrefix(args, "status") {
			args = "member " + args
		}
		public, _ := execute(t.Context(), strings.Fields("quartet "+args)...)
		if public != min(code, 1) {
			t.Errorf("the public command %s exits with %d", args, public)
		}
		return out
	}

	degraded := healthyCluster()
	degraded.Members[1].Trouble = "not responding"
	expect("success", (&fixedOverview{cluster: judged(healthyCluster())}).serve(t), "status --wait=0")
	expect("degraded", (&fixedOverview{cluster: judged(degraded)}).serve(t), "status --wait=0")
	expect("failure", overviewOf("a", 1, 7, 3, "stores").serve(t), "status --wait=0")
	waiting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(gatewayd.WaitingHeader, "true")
		http.Error(w, "joining", http.StatusServiceUnavailable)
	}))
	defer waiting.Close()
	expect("waiting", waiting.URL, "status")

	cluster := embedded.ForTest(t, 1)
	endpoint := cluster.Endpoints()[0]
	if out := expect("success", endpoint, "list"); !regexp.MustCompile(`^[0-9a-f]+ \d voter custom\n$`).MatchString(out) {
		t.Errorf("the list is %q", out)
	}
	expect("not_a_member", endpoint, "remove abc")
	_, err = cluster.Client().UserAdd(t.Context(), "root", "secret")
	if err == nil {
		_, err = cluster.Client().UserGrantRole(t.Context(), "root", "root")
	}
	if err == nil {
		_, err = cluster.Client().AuthEnable(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{"status", "status --wait=1h", "list", "remove abc"} {
		expect("login_refused", endpoint, args+" --user=root:")
		expect("login_refused", endpoint, args+" --user=root:wrong")
	}
}
