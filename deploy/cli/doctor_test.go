package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func diagnose(t *testing.T, args ...string) ([]finding, error) {
	t.Helper()
	var out bytes.Buffer
	cmd := command()
	// A slow disk is no matter of this test.
	cmd.SetArgs(append([]string{"doctor", "-w=json", "--heartbeat-interval=1h", "--data-dir=" + t.TempDir()}, args...))
	cmd.SetOut(&out)
	err := cmd.ExecuteContext(t.Context())
	var all []finding
	if broken := json.Unmarshal(out.Bytes(), &all); broken != nil {
		t.Fatalf("%v: %s", broken, out.String())
	}
	return all, err
}

func TestDoctorAsksCluster(t *testing.T) {
	first, err := ports.Free(3)
	if err != nil {
		t.Fatal(err)
	}
	client, peer, nobody := ports.Loopback(first), "http://"+ports.Loopback(first+1), ports.Loopback(first+2)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stop := startMember(t, ctx, "--data-dir="+t.TempDir(), "--listen-client-urls=http://"+client, "--advertise-client-urls=http://"+client,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer)
	defer stop()

	all, _ := diagnose(t, "--endpoints="+client+","+nobody)
	for check, wrong := range map[string]bool{
		"endpoint " + client: false, "version of " + client: false, "clock of " + client: false, "member default": false, "endpoint " + nobody: true,
	} {
		if i := slices.IndexFunc(all, func(f finding) bool { return f.Check == check }); i < 0 || all[i].Wrong != wrong {
			t.Errorf("%s: want it there and wrong=%v in %+v", check, wrong, all)
		}
	}
}

func TestDoctorFailsWithoutCluster(t *testing.T) {
	port, err := ports.Free(1)
	if err != nil {
		t.Fatal(err)
	}
	if all, err := diagnose(t, "--endpoints="+ports.Loopback(port)); err == nil || !strings.Contains(all[len(all)-1].Result, "refused") {
		t.Errorf("%v, %+v", err, all)
	}
}

func TestToolsNeedAnEndpoint(t *testing.T) {
	for _, line := range []string{"status", "member list", "snapshot save x"} {
		cmd := command()
		cmd.SetArgs(append(strings.Fields(line), "--endpoints="))
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "--endpoints") {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestJudgements(t *testing.T) {
	member := func(name, host string) *gatewaypb.Member {
		return &gatewaypb.Member{Name: name, Role: "follower", PeerUrls: []string{"http://" + host + ":2380"}}
	}
	checks := func(c *gatewaypb.Cluster) []finding { return judgeCluster(judged(c))[1:] } // without the verdict
	ms := func(n int) []time.Duration {
		return slices.Repeat([]time.Duration{time.Duration(n) * time.Millisecond}, 100)
	}
	for name, c := range map[string]struct {
		found []finding
		wrong []string
	}{
		"fast disk":   {[]finding{judgeSyncs(ms(2), 100*time.Millisecond)}, nil},
		"slow disk":   {[]finding{judgeSyncs(ms(200), 100*time.Millisecond)}, []string{"disk"}},
		"clock":       {[]finding{judgeClock("near", -time.Second), judgeClock("far", -time.Minute)}, []string{"far"}},
		"well":        {checks(&gatewaypb.Cluster{Members: []*gatewaypb.Member{member("a", "h1"), member("b", "h2"), member("c", "h3")}}), nil},
		"one host":    {checks(&gatewaypb.Cluster{Members: []*gatewaypb.Member{member("a", "h1"), member("b", "h1")}}), []string{"placement"}},
		"a trial":     {checks(&gatewaypb.Cluster{Members: []*gatewaypb.Member{member("a", "127.0.0.1"), member("b", "127.0.0.1")}}), nil},
		"upgrading":   {[]finding{judgeReleases([]*gatewaypb.Member{{Release: "0.1.0"}, {Release: "0.2.0"}})}, []string{"releases"}},
		"finding":     {checks(withFinding(&gatewaypb.Cluster{}, diagnosis.NATSDown, "bus:4222", "is silent")), []string{"nats bus:4222"}},
		"mild ticket": {checks(withFinding(&gatewaypb.Cluster{}, diagnosis.BackupLate, "", "is late")), nil},
	} {
		var wrong []string
		for _, f := range c.found {
			if f.Wrong {
				wrong = append(wrong, f.Check)
			}
		}
		if !slices.Equal(wrong, c.wrong) {
			t.Errorf("%s: wrong are %q, want %q", name, wrong, c.wrong)
		}
	}
}

func TestWeakerGuardIsAWarningInDoctorAndStatus(t *testing.T) {
	c := withFinding(&gatewaypb.Cluster{}, diagnosis.WeakerGuard, "g", "--cors")
	found := judgeCluster(c)[1:]
	if found[0].Wrong || !found[0].Warning || found[0].Check != "guards of g" || found[0].Result != "--cors" {
		t.Errorf("the findings are %+v", found)
	}
	if !slices.Equal(notices(c), []string{"WARNING guards of g: --cors\n  Remedy: " + found[0].Remedy}) {
		t.Errorf("the notices are %q", notices(c))
	}
}
