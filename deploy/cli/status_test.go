package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/rivo/uniseg"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// sampleStatus returns the status of a large cluster. Its second member and gateway have the name and the problem.
func sampleStatus(t *testing.T, name, problem string) string {
	t.Helper()
	member := func(name, role, problem string) *gatewaypb.Member {
		return &gatewaypb.Member{
			Name: name, Release: "1.4.0-dev", Role: role, Term: 17, Commit: 1234567890, RaftRunning: true, Behind: 12, Trouble: problem, Lessor: true,
			Engine: "badger", LiveBytes: 123e6, DataBytes: 579e6, DiskBytes: 789e6, Scrubbing: true, IndexRebuilds: 3,
		}
	}
	load := &gatewaypb.GatewayLoad{Connections: 4321, Requests: 54321, Events: 654321}
	load.Cache = &gatewaypb.CacheLoad{Hits: 1999, Misses: 1, Bytes: 123e6, CapacityBytes: 492e6}
	var found diagnosis.List
	found.Add(diagnosis.GatewayDown, name, problem)
	found.Add(diagnosis.MemberDown, name, problem)
	found.Add(diagnosis.SettingsDiffer, name, problem)
	found.Add(diagnosis.RiskySetting, name, problem)
	var out strings.Builder
	err := writeStatus(&out, judged(&gatewaypb.Cluster{
		Id: "8e9e05c52164694d", Term: 17, Revision: 9876543210, CompactRevision: 9876000000, Keys: 2500000, Leases: 10000, Advice: problem,
		Members:  []*gatewaypb.Member{member("a", "leader", ""), member(name, "follower", problem)},
		Findings: found,
		Gateways: []*gatewaypb.Gateway{
			{Name: "a", Member: "a", Watchers: 7, Load: load, ClientUrls: []string{"http://127.0.0.1:2379"}},
			{Name: name, Member: name, Watchers: 8, Load: load, ClientUrls: []string{"https://" + name + ":2379", "https://10.0.0.2:2379"}},
		},
	}), "table")
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestStatusFitsTheScreenAndKeepsAllText(t *testing.T) {
	skipIfShort(t)
	squeeze := func(s string) string { return strings.Join(strings.Fields(s), "") }
	short := squeeze(sampleStatus(t, "§", "¶"))
	usual := regexp.MustCompile(`(?m)^a +1.4.0-dev +leader +1234567890 +12 +healthy$(?s:.*)^a +a +54321 +7 +99% +-\s+http://127.0.0.1:2379$`)
	for _, letter := range []string{"x", "語"} {
		for length := 1; length < 2*screenWidth; length++ {
			name := strings.Repeat(letter, length)
			problem := strings.Repeat("fenced: ", length/4) + "/" + name + " is corrupt"
			status := sampleStatus(t, name, problem)
			for line := range strings.SplitSeq(status, "\n") {
				if uniseg.StringWidth(line) > screenWidth {
					t.Fatalf("the line %q is too long:\n%s", line, status)
				}
			}
			if squeeze(status) != strings.NewReplacer("§", name, "¶", squeeze(problem)).Replace(short) {
				t.Fatalf("text is missing:\n%s", status)
			}
			if !usual.MatchString(status) || strings.Count(status, "fenced:") != length/4*6 {
				t.Fatalf("a short row or a short word is broken:\n%s", status)
			}
		}
	}
}

func TestStatusHasOneLinePerGatewayAndKeepsThePatternsOfReleasedScripts(t *testing.T) {
	c := healthyCluster()
	c.Members[2].Trouble = strings.Repeat("m1 pebble m2 is the leader ", 9)
	c.Gateways = nil
	for i := range 9 {
		c.Gateways = append(c.Gateways, &gatewaypb.Gateway{
			Name: fmt.Sprint("quartet-tutorial_gatewayd_", i+1), Member: "m1", Watchers: 12345, ClientUrls: []string{"http://quartet:2379"},
			Load: &gatewaypb.GatewayLoad{Requests: 23456, Cache: &gatewaypb.CacheLoad{Hits: 5}}, Cpu: &gatewaypb.CPU{Utilization: 0.417},
		})
	}
	var out strings.Builder
	err := writeStatus(&out, withFinding(c, diagnosis.MemberDown, "m3", c.Members[2].Trouble), "table")
	if err != nil {
		t.Fatal(err)
	}
	for pattern, want := range map[string]int{
		`\ADegraded: .*\n\nDEGRADED member m3: (?s:.*)\nMEMBER `:                            1,
		`^quartet-tutorial_gatewayd_\d+ +m1 +23456 +12345 +100% +42% +http://quartet:2379$`: 9,
		`http://quartet:2379`: 9, `^m[123] .* healthy$`: 2, `^m[123] .* leader `: 1, `^m1 *pebble`: 1, `^m[123] `: 6,
	} {
		got := len(regexp.MustCompile("(?m)"+pattern).FindAllString(out.String(), -1))
		if got != want {
			t.Errorf("%s matches %d times, want %d:\n%s", pattern, got, want, &out)
		}
	}
}

func TestTableContinuesBelowWideCells(t *testing.T) {
	long := strings.Repeat("x", 70)
	got := fitTable([]string{"NAME\tROLE\tSTATE", "a\tleader\tone\ttwo", long + "\tfollower\tthree", "b\t-\tfour " + long + " five"})
	want := `NAME  ROLE      STATE
a     leader    one
                two
` + long + `
      follower  three
b     -
  four ` + long + `
  five`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestRowAgreesWithTheVerdict(t *testing.T) {
	c := healthyCluster()
	c.Members[1].Behind = diagnosis.LagMax + 1
	var out strings.Builder
	err := writeStatus(&out, judged(c), "table")
	want := regexp.MustCompile(`^Degraded: member m2 is catching up\n(?s:.*)\nm1 .* healthy\nm2 .* catching up\nm3 .* healthy\n`)
	if err != nil || !want.MatchString(out.String()) {
		t.Errorf("%v:\n%s", err, &out)
	}
}
