package identity_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/gatewayd/internal/identity"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

func view(names ...string) cluster.View {
	var v cluster.View
	for i, name := range names {
		v.Members = append(v.Members, cluster.Member{Member: &consensuspb.Member{Id: uint64(0xa0 + i), Name: name}, Reachable: true})
	}
	return v
}

func TestChooseMember(t *testing.T) {
	three := view("m1", "m2", "m3")
	speaking := func(pairs ...any) (all []*logpb.Gateway) {
		for i := 0; i < len(pairs); i += 2 {
			all = append(all, &logpb.Gateway{Name: pairs[i].(string), Member: uint64(pairs[i+1].(int))})
		}
		return all
	}
	for _, c := range []struct {
		name     string
		gateways []*logpb.Gateway
		self     string
		wanted   string
		want     uint64
	}{
		{"by name", nil, "g", "m2", 0xa1},
		{"by id", nil, "g", "a2", 0xa2},
		{"the only one without", speaking("g1", 0xa0, "g2", 0xa2), "g9", "", 0xa1},
		{"the least covered", speaking("g1", 0xa0, "g2", 0xa0, "g3", 0xa1, "g4", 0xa1, "g5", 0xa2), "g9", "", 0xa2},
		{"itself does not count", speaking("g1", 0xa0, "g2", 0xa1, "g3", 0xa2), "g3", "", 0xa2},
		{"numbered names spread", nil, "gateway-1", "", 0xa0},
		{"numbered names spread", nil, "gateway-2", "", 0xa1},
		{"numbered names spread", nil, "gateway-3", "", 0xa2},
		{"numbered names spread", nil, "gateway-4", "", 0xa0},
		{"among the least covered only", speaking("g1", 0xa0), "gateway-2", "", 0xa2},
		{"a member that left does not count", speaking("g1", 0xff, "g2", 0xa1, "g3", 0xa2), "x1", "", 0xa0},
	} {
		got, err := identity.Choose(three, c.gateways, c.self, c.wanted)
		if err != nil || got != c.want {
			t.Errorf("%s: %x %v, want %x", c.name, got, err, c.want)
		}
	}
	ailing := view("m1", "m2", "m3")
	ailing.Members[1].Reachable = false
	if got, _ := identity.Choose(ailing, speaking("g1", 0xa0, "g2", 0xa2), "g9", ""); got == 0xa1 {
		t.Error("a dead member was chosen, which then seems well")
	}
	first, _ := identity.Choose(three, nil, "some name", "")
	if again, _ := identity.Choose(three, nil, "some name", ""); again != first {
		t.Error("a second start chooses another member")
	}
	if _, err := identity.Choose(three, nil, "g", "m4"); err == nil {
		t.Error("a member that is not there was chosen")
	}
	if _, err := identity.Choose(cluster.View{}, nil, "g", ""); err == nil {
		t.Error("chosen from no members")
	}
}

// TestEveryMemberIsSpokenFor whatever four gateways chose at first, and no more of them move
// than that takes.
func TestEveryMemberIsSpokenFor(t *testing.T) {
	three := view("m1", "m2", "m3")
	for choices := range uint64(3 * 3 * 3 * 3) {
		var all []*logpb.Gateway
		before, after, moved := map[uint64]bool{}, map[uint64]bool{}, 0
		for _, name := range []string{"a", "b", "c", "d"} {
			all = append(all, &logpb.Gateway{Name: name, Member: 0xa0 + choices%3})
			choices /= 3
		}
		for _, g := range all {
			to := identity.Neglected(three, all, g.Name)
			before[g.Member], after[cmp.Or(to, g.Member)] = true, true
			if to != 0 {
				moved++
			}
		}
		if len(after) != 3 || moved != 3-len(before) {
			t.Errorf("%v: %d move, and then %v are spoken for", all, moved, after)
		}
	}
}

// TestDeadMemberGetsNoGateway, which could answer no call about its member.
func TestDeadMemberGetsNoGateway(t *testing.T) {
	three := view("m1", "m2", "m3")
	three.Members[1].Reachable = false
	if to := identity.Neglected(three, []*logpb.Gateway{{Name: "a", Member: 0xa0}, {Name: "b", Member: 0xa0}}, "b"); to != 0xa2 {
		t.Errorf("turns to %x", to)
	}
}

// rebindAll lets the gateways act on the same list, except those that are stuck. It returns the number of moves.
func rebindAll(v cluster.View, all []*logpb.Gateway, stuck map[string]bool) int {
	moves := map[*logpb.Gateway]uint64{}
	for _, g := range all {
		to := identity.Neglected(v, all, g.Name)
		if to != 0 && !stuck[g.Name] {
			moves[g] = to
		}
	}
	for g, to := range moves {
		g.Member = to
	}
	return len(moves)
}

// A gateway of an older release, or a killed one, is in the list but does not move.
func TestRebindingEndsWithAnEvenSpread(t *testing.T) {
	for seed := range uint64(3000) {
		r := rand.New(rand.NewPCG(seed, 0))
		v := view(make([]string, 2+r.IntN(6))...)
		var all []*logpb.Gateway
		stuck := map[string]bool{}
		crowded := 1 + r.IntN(len(v.Members))
		for i := range r.IntN(25) {
			g := &logpb.Gateway{Name: fmt.Sprint(i), Member: v.Members[r.IntN(crowded)].Id, Pinned: r.IntN(5) == 0}
			stuck[g.Name] = r.IntN(3) == 0
			all = append(all, g)
		}
		for round := 0; rebindAll(v, all, stuck) > 0; round++ {
			if round == len(all) {
				t.Fatalf("seed %d: the gateways keep moving", seed)
			}
		}
		rebindAll(v, all, nil)
		bound := make([]int, len(v.Members))
		for _, g := range all {
			bound[g.Member-v.Members[0].Id]++
		}
		for _, g := range all {
			if !g.Pinned && bound[g.Member-v.Members[0].Id] > slices.Min(bound)+1 {
				t.Fatalf("seed %d: the members have %v gateways", seed, bound)
			}
		}
		v.Members[0].Reachable = false
		moves := rebindAll(v, all, nil)
		if moves > 0 {
			t.Fatalf("seed %d: the failure of a member moved %d gateways", seed, moves)
		}
	}
}
