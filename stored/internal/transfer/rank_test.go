package transfer

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestLeaderIsTheFirstSourceOnlyAmongUnconfirmedStores(t *testing.T) {
	const leader, follower = 1, 2
	for unconfirmed, want := range map[bool]uint64{false: follower, true: leader} {
		peer := func(id, term uint64) Peer {
			return Peer{Member: &consensuspb.Member{Id: id}, Status: &storepb.Status{Applied: &logpb.LogID{Index: 9, Term: term}, Unconfirmed: unconfirmed}}
		}
		sources := []Peer{peer(leader, 2), peer(follower, 3)}
		if rank(sources, leader); sources[0].Member.Id != want {
			t.Errorf("unconfirmed is %t: the first source is %d, want %d", unconfirmed, sources[0].Member.Id, want)
		}
	}
}
