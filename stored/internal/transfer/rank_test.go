package transfer

import (
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/storepb"
)

func TestFirstSource(t *testing.T) {
	const unknown = 0
	for _, c := range []struct {
		unconfirmed  bool
		leader, want uint64
	}{{false, 3, 2}, {false, unknown, 3}, {true, 2, 2}, {true, unknown, 1}} {
		var sources []Peer
		for _, id := range []uint64{2, 1, 3} { // a higher ID has applied more
			status := &storepb.Status{Applied: &logpb.LogID{Index: id, Term: 2}, Unconfirmed: c.unconfirmed}
			sources = append(sources, Peer{Member: &consensuspb.Member{Id: id}, Status: status})
		}
		if rank(sources, c.leader); sources[0].Member.Id != c.want {
			t.Errorf("%+v: the first source is %d", c, sources[0].Member.Id)
		}
	}
}
