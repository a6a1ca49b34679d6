package identity

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/cluster"
)

// Choose finds the member that a gateway speaks for: the one wanted, by name or
// by id in hex, or else the living one that the fewest other gateways speak for. Among
// equals the gateway's own name decides, so that gateways that start together
// spread (numbered names evenly), and one that starts again chooses as before.
func Choose(v cluster.View, gateways []*logpb.Gateway, name, wanted string) (uint64, error) {
	if len(v.Members) == 0 {
		return 0, fmt.Errorf("the cluster has no members yet")
	}
	if wanted != "" {
		return find(v, wanted)
	}
	speakers := make(map[uint64]int)
	for _, g := range gateways {
		if g.Name != name {
			speakers[g.Member]++
		}
	}
	anyLives := slices.ContainsFunc(v.Members, func(m cluster.Member) bool { return m.Reachable && !m.Learner })
	var least []uint64
	for _, m := range v.Members {
		switch {
		case m.Learner: // serves little, or has not started
		case anyLives && !m.Reachable: // it would seem well to who asks each member's endpoints
		case len(least) == 0 || speakers[m.Id] < speakers[least[0]]:
			least = []uint64{m.Id}
		case speakers[m.Id] == speakers[least[0]]:
			least = append(least, m.Id)
		}
	}
	if len(least) == 0 {
		return 0, fmt.Errorf("the cluster has no voters yet")
	}
	return least[ordinal(name)%uint64(len(least))], nil
}

// Neglected returns the voter that a gateway should speak for instead, or 0. Gateways that
// start together choose without knowing of each other, and gateways and members come and go.
// Of those that speak for the same member the pinned ones stay, or else the first, and the
// others take the living voters that have none, in order; so all who see the same list, which
// is in the order of names, come to different members.
func Neglected(v cluster.View, gateways []*logpb.Gateway, name string) uint64 {
	spoken := make(map[uint64]bool)
	for _, g := range gateways {
		spoken[g.Member] = spoken[g.Member] || g.Pinned
	}
	var spare []string
	for _, g := range gateways {
		if spoken[g.Member] && !g.Pinned {
			spare = append(spare, g.Name)
		}
		spoken[g.Member] = true
	}
	for _, m := range v.Members {
		if m.Learner || !m.Reachable || spoken[m.Id] || len(spare) == 0 {
			continue
		}
		if spare[0] == name {
			return m.Id
		}
		spare = spare[1:]
	}
	return 0
}

// ordinal is the number that a name ends with, less one; any number for a name
// without.
func ordinal(name string) uint64 {
	digits := name[len(strings.TrimRight(name, "0123456789")):]
	if n, err := strconv.ParseUint(digits, 10, 64); err == nil && n > 0 {
		return n - 1
	}
	h := fnv.New64a()
	h.Write([]byte(name))
	return h.Sum64()
}

func find(v cluster.View, wanted string) (uint64, error) {
	id, hexErr := strconv.ParseUint(wanted, 16, 64)
	for _, m := range v.Members {
		if m.Name == wanted || hexErr == nil && m.Id == id {
			return m.Id, nil
		}
	}
	return 0, fmt.Errorf("member %q is not in the cluster", wanted)
}
