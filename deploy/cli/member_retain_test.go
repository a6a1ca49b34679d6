package cli

import (
	"strings"
	"testing"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

func TestNextRemoval(t *testing.T) {
	rows := map[string]*gatewaypb.Member{
		"leader":    {Role: "leader", Commit: 1, Engine: "badger"},
		"follower":  {Id: "a1", Role: "follower", Commit: 1, Engine: "badger"},
		"other":     {Role: "follower", Commit: 1, Engine: "badger", Behind: diagnosis.LagMax},
		"slow":      {Role: "follower", Commit: 1, Engine: "badger", Behind: diagnosis.LagMax + 1},
		"fenced":    {Role: "follower", Commit: 1, Engine: "badger", Trouble: "fenced"},
		"cut":       {Role: "follower", Commit: 1, Engine: "badger", Waits: "unreachable"},
		"joining":   {Role: "joining", Commit: 1, Engine: "badger"},
		"unstarted": {Role: "follower"},
	}
	for _, c := range []struct{ members, names, want string }{
		{"follower cut", "follower cut future", ""},
		{"leader follower other", "other", "follower"},
		{"leader follower other", "leader follower othr", "wait"},
		{"leader follower other", "follower a1", "other"},
		{"leader follower cut other", "other", "cut"},
		{"leader other", "other", "leader"},
		{"leader follower", "leader a1", ""},
		{"leader follower", "future", "wait"},
		{"leader follower slow", "leader slow", "wait"},
		{"leader follower fenced", "leader fenced", "wait"},
		{"leader follower cut", "leader cut", "wait"},
		{"leader follower joining", "leader joining", "wait"},
		{"leader follower unstarted", "leader unstarted", "wait"},
	} {
		var members []*gatewaypb.Member
		for name := range strings.FieldsSeq(c.members) {
			rows[name].Name = name
			members = append(members, rows[name])
		}
		m, err := nextRemoval(&gatewaypb.Cluster{Members: members}, strings.Fields(c.names))
		got := m.GetName()
		if err != nil {
			got += "wait"
		}
		if got != c.want {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

func TestRetainRefusesAListInOneArgument(t *testing.T) {
	endpoints := "--endpoints=unix://" + t.TempDir() + "/absent"
	for _, list := range []string{"b,c", "b,", "b c", "b\r"} {
		status, out := execute(t.Context(), "quartet", "member", "retain", endpoints, "--timeout=1ms", "a", list)
		if status == 0 || !strings.Contains(out, "separate argument") {
			t.Errorf("%q: status %d: %s", list, status, out)
		}
	}
}
