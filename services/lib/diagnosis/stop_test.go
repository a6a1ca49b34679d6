package diagnosis_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// clusterOf returns an overview with one member for each letter. The members are named m1, m2 and so on.
//
//	L leader   f follower   d down   b store behind by one entry   u follower that knows no leader   t in an earlier term
//	w miswired   n not reached by another follower   l learner   x learner that is down   j joining   o old release
func clusterOf(members string, kinds ...diagnosis.Kind) *gatewaypb.Cluster {
	c := &gatewaypb.Cluster{Term: 3}
	var found diagnosis.List
	for i, letter := range members {
		m := &gatewaypb.Member{Id: fmt.Sprint("a", i+1), Name: fmt.Sprint("m", i+1), Role: "follower", Term: 3, Commit: 50, Applied: 50, Engine: "badger"}
		switch letter {
		case 'L':
			m.Role = "leader"
		case 'd':
			m.Trouble = "not responding"
		case 'b':
			m.Applied, m.Behind = 49, 1
		case 'u':
			m.Daemons = []*gatewaypb.Daemon{{Name: "consensusd", Trouble: "no leader"}}
		case 't':
			m.Term = 2
		case 'o':
			m.Release = "0.6.0"
		case 'w':
			found.Add(diagnosis.Wiring, m.Name, "is wrong")
		case 'n':
			found.Add(diagnosis.Network, m.Name, "is cut")
		case 'l':
			m.Role = "learner"
		case 'x':
			m.Role, m.Trouble = "learner", "not responding"
		case 'j':
			m.Role = "joining"
		}
		c.Members = append(c.Members, m)
	}
	for _, k := range kinds {
		found.Add(k, "other", "fails")
	}
	c.Findings = found
	return c
}

func answer(err error) string {
	switch {
	case err == nil:
		return "yes"
	case errors.Is(err, diagnosis.ErrNever):
		return "never"
	default:
		return "no"
	}
}

func TestStopNeedsAHealthyQuorumOfTheOthers(t *testing.T) {
	for _, c := range []struct{ members, stop, want, strict string }{
		{"Lff", "m1", "yes", "yes"},
		{"Lff", "a2", "yes", "yes"},
		{"Lff", "m2 m2", "yes", "yes"},
		{"Lff", "", "yes", "yes"},
		{"Lff", "m2 m3", "never", "never"},
		{"Lff", "m4", "never", "never"},
		{"Lfd", "", "yes", "no"},
		{"Lfd", "m2", "no", "no"},
		{"Lfd", "m3", "yes", "yes"},
		{"Lfb", "m2", "no", "no"},
		{"Lfo", "m2", "no", "no"},
		{"Lfo", "m3", "yes", "yes"},
		{"Lfu", "m2", "no", "no"},
		{"Lft", "m2", "no", "no"},
		{"Lfw", "m2", "no", "no"},
		{"Lnn", "m1", "no", "no"},
		{"Lnn", "m2", "yes", "yes"},
		{"fff", "m2", "no", "no"},
		{"L", "m1", "never", "never"},
		{"Lf", "m2", "never", "never"},
		{"Lfj", "m2", "no", "no"},
		{"Lfdl", "m2", "no", "no"},
		{"Lfdj", "m2", "no", "no"},
		{"Lfdl", "m4", "yes", "no"},
		{"Lffx", "m1", "yes", "yes"},
		{"Ll", "m2", "yes", "yes"},
		{"Lfff", "m2", "yes", "yes"},
		{"Lffd", "m2", "no", "no"},
		{"Lffff", "m1 m2", "yes", "yes"},
		{"Lfffd", "m1", "yes", "no"},
		{"Lfffd", "m1 m2", "no", "no"},
		{"Lffdd", "m2", "no", "no"},
		{"Lffffdd", "m2", "yes", "no"},
	} {
		overview := clusterOf(c.members)
		for strict, want := range map[bool]string{false: c.want, true: c.strict} {
			err := diagnosis.Stop{Members: strings.Fields(c.stop), Strict: strict}.Check(overview, overview)
			if answer(err) != want {
				t.Errorf("%s, stop %q, strict %t: got %v, want %s", c.members, c.stop, strict, err, want)
			}
		}
	}
}

func TestStopIsRefusedOnlyByFindingsThatHideTheQuorum(t *testing.T) {
	const hiding = " quorum leader stores reads history history-seed history-endpoint quorums "
	for _, k := range diagnosis.Catalogue() {
		c := clusterOf("Lff", k)
		err := diagnosis.Stop{Members: []string{"m2"}}.Check(c, c)
		if (err != nil) != strings.Contains(hiding, " "+k.Name+" ") {
			t.Errorf("with the finding %s, the answer is %v", k.Name, err)
		}
	}
}

func TestRestartOrder(t *testing.T) {
	for members, want := range map[string]string{
		"L": "m1", "Lff": "m2 m3 m1", "fLd": "m3 m1 m2", "Lfwlj": "m3 m4 m5 m2 m1", "ffLxb": "m4 m1 m2 m5 m3",
	} {
		got := strings.Join(diagnosis.RestartOrder(clusterOf(members)), " ")
		if got != want {
			t.Errorf("%s: the order is %s, want %s", members, got, want)
		}
	}
}

func TestRedundancyCountsOnlyHealthyVoters(t *testing.T) {
	for members, want := range map[string]string{
		"Lff": "of 1 member.", "Lffff": "of 2 members.", "Lfffdl": "of 1 member.", "Lfdl": "With 2 of 3 voters", "Lnn": "next failure", "L": "next failure",
	} {
		got := diagnosis.Judge(clusterOf(members)).Redundancy
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", members, got, want)
		}
	}
}
