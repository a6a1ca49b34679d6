package transfer

import (
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

func peerWith(id uint64, l logid.Lineage, unconfirmed bool) Peer {
	index, term := l.Last()
	status := &storepb.Status{Applied: logid.ID{Index: index, Term: term}.Proto(), Lineage: l.Proto(), Unconfirmed: unconfirmed}
	return Peer{Member: &consensuspb.Member{Id: id}, Status: status}
}

func idsOf(peers []Peer) (ids []uint64) {
	for _, p := range peers {
		ids = append(ids, p.Member.Id)
	}
	return ids
}

func TestSourcesAreInTheCurrentLog(t *testing.T) {
	shared := logid.Lineage{}.Append(1, 2, 20).Append(100, 2, 0)
	current := shared.Append(101, 3, 30)
	peers := []Peer{
		peerWith(1, shared, true),
		peerWith(2, current.Append(200, 3, 0), true),
		peerWith(3, shared.UpTo(10), false),                            // too old
		peerWith(4, shared.Append(120, 2, 0), false),                   // continues an earlier term
		peerWith(5, shared.Append(101, 3, 31).Append(110, 3, 0), true), // repeats the term
		peerWith(6, shared.Append(101, 9, 90), true),                   // a later term
	}
	for name, c := range map[string]struct {
		local *consensuspb.Status
		peers []Peer
		want  []uint64
	}{
		"with a leader":                         {&consensuspb.Status{Lineage: current.Continued().Proto()}, peers, []uint64{1, 2}},
		"without a leader":                      {&consensuspb.Status{Lineage: shared.Proto()}, peers, []uint64{1}},
		"an older release":                      {&consensuspb.Status{}, peers, []uint64{4}},
		"an older release, no confirmed source": {&consensuspb.Status{}, peers[:3], []uint64{1, 2}},
	} {
		if got := idsOf(Sources(c.peers, c.local, 50)); !slices.Equal(got, c.want) {
			t.Errorf("%s: the sources are %v, want %v", name, got, c.want)
		}
	}
}

func TestFirstSource(t *testing.T) {
	const unknown = 0
	for _, c := range []struct{ leader, stalled, want uint64 }{{3, 0, 2}, {unknown, 0, 3}, {3, 2, 1}} {
		var sources []Peer
		for _, id := range []uint64{2, 1, 3} { // a higher ID has applied more
			sources = append(sources, peerWith(id, logid.LineageAt(logid.ID{Index: logid.Index(id), Term: 2}), false))
		}
		r := Receiver{stalls: map[uint64]int{c.stalled: 1}}
		r.rank(sources, c.leader)
		if sources[0].Member.Id != c.want {
			t.Errorf("%+v: the first source is %d", c, sources[0].Member.Id)
		}
	}
}
