package membership

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

func TestIDsAreEtcds(t *testing.T) {
	// What a default single etcd calls itself.
	member := MemberID([]string{"http://localhost:2380"}, "etcd-cluster")
	if member != 0x8e9e05c52164694d {
		t.Errorf("member id %x", member)
	}
	if cluster := ClusterID([]uint64{member}); cluster != 0xcdf818194e3a8c32 {
		t.Errorf("cluster id %x", cluster)
	}
}

func TestIDsIgnoreOrder(t *testing.T) {
	if MemberID([]string{"http://a:1", "http://b:1"}, "t") != MemberID([]string{"http://b:1", "http://a:1"}, "t") {
		t.Error("the order of peer URLs changed the member's id")
	}
	if ClusterID([]uint64{1, 2}) != ClusterID([]uint64{2, 1}) {
		t.Error("the order of members changed the cluster's id")
	}
}

func TestPeerAddress(t *testing.T) {
	for peer, want := range map[string]string{
		"http://127.0.0.1:2380": "127.0.0.1:2380",
		"m1":                    "m1",
		"unix:///run/m1":        "unix:/run/m1",
		"http://":               "",
	} {
		got, err := PeerAddress(&consensuspb.Member{PeerUrls: []string{peer}})
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v; want %q", peer, got, err, want)
		}
	}
}

func TestResolveReportsEveryFault(t *testing.T) {
	s := Static{Members: []*consensuspb.Member{
		{Name: "a", PeerUrls: []string{"http://h:1"}},
		{Name: "a", PeerUrls: []string{"http://h:1"}},
		{Name: "b"},
	}}
	_, err := s.Resolve("c")
	for _, want := range []string{`two members are named "a"`, "same peer URLs as another", "b has no peer URL", `"c", is not in`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not say %q", err, want)
		}
	}
}

func TestStateFollowsTheLog(t *testing.T) {
	change := func(typ raftpb.ConfChangeType, m *consensuspb.Member) *raftpb.ConfChange {
		row, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return &raftpb.ConfChange{Type: typ.Enum(), NodeId: &m.Id, Context: row}
	}
	show := func(s State) (out string) {
		for _, m := range s.Members {
			out += fmt.Sprintf("%d%s", m.Id, m.Name)
			if m.Learner {
				out += "L"
			}
			out += " "
		}
		return fmt.Sprintf("%s%v %d", out, s.Removed, s.Index)
	}
	var s State
	for i, c := range []struct {
		index uint64
		cc    *raftpb.ConfChange
		want  string
	}{
		{1, change(raftpb.ConfChangeAddNode, &consensuspb.Member{Id: 1, Name: "a"}), "1a [] 1"},
		{2, change(raftpb.ConfChangeAddLearnerNode, &consensuspb.Member{Id: 2, Name: "b"}), "1a 2bL [] 2"},
		// What only renames must not promote.
		{3, change(raftpb.ConfChangeUpdateNode, &consensuspb.Member{Id: 2, Name: "c"}), "1a 2cL [] 3"},
		{4, change(raftpb.ConfChangeAddNode, &consensuspb.Member{Id: 2, Name: "c"}), "1a 2c [] 4"},
		{5, change(raftpb.ConfChangeRemoveNode, &consensuspb.Member{Id: 1}), "2c [1] 5"},
		// Replayed by a member that was told of index 5 when it joined.
		{1, change(raftpb.ConfChangeAddNode, &consensuspb.Member{Id: 1, Name: "a"}), "2c [1] 5"},
	} {
		var err error
		if s, err = s.Apply(c.index, c.cc); err != nil || show(s) != c.want {
			t.Errorf("change %d: %s, %v; want %s", i, show(s), err, c.want)
		}
	}
	if _, err := s.Apply(9, &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(uint64(9))}); err == nil {
		t.Error("a change without its row was applied")
	}
}
