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

// Choose returns the member that the gateway with the given name should bind to. If wanted is set, that is the
// member with this name or hexadecimal ID. Otherwise it is the reachable voter with the fewest other gateways.
// The gateway's name breaks ties, so gateways that start together spread over the members (evenly, if their names
// are numbered), and a restarted gateway makes the same choice.
func Choose(v cluster.View, gateways []*logpb.Gateway, name, wanted string) (uint64, error) {
	if len(v.Members) == 0 {
		return 0, fmt.Errorf("the cluster has no members yet")
	}
	if wanted != "" {
		return find(v, wanted)
	}
	// A gateway would make an unreachable member look healthy to endpoint checks.
	anyReachable := slices.ContainsFunc(v.Members, func(m cluster.Member) bool { return m.Reachable && !m.Learner })
	least := leastBound(v, countOthers(gateways, name), anyReachable)
	if len(least) == 0 {
		return 0, fmt.Errorf("the cluster has no voters yet")
	}
	return least[ordinal(name)%uint64(len(least))], nil
}

// countOthers returns the number of each member's gateways, without the named gateway.
func countOthers(gateways []*logpb.Gateway, name string) map[uint64]int {
	bound := make(map[uint64]int)
	for _, g := range gateways {
		if g.Name != name {
			bound[g.Member]++
		}
	}
	return bound
}

// leastBound returns the voters with the fewest gateways.
func leastBound(v cluster.View, bound map[uint64]int, onlyReachable bool) (least []uint64) {
	for _, m := range v.Members {
		switch {
		case m.Learner, onlyReachable && !m.Reachable:
		case len(least) == 0 || bound[m.Id] < bound[least[0]]:
			least = []uint64{m.Id}
		case bound[m.Id] == bound[least[0]]:
			least = append(least, m.Id)
		}
	}
	return least
}

// Neglected returns the voter that the named gateway should rebind to, or 0. Gateways that start together choose without
// knowing each other. So each unpinned gateway in turn moves to the reachable voter with the fewest gateways, if its own member
// has at least two more. All gateways compute the same moves from the same sorted list. Fallback gateways do not count,
// because member lists omit them.
func Neglected(v cluster.View, gateways []*logpb.Gateway, name string) uint64 {
	gateways = slices.DeleteFunc(slices.Clone(gateways), (*logpb.Gateway).GetFallback)
	bound := countOthers(gateways, "")
	for _, g := range slices.Backward(gateways) {
		least := leastBound(v, bound, true)
		if g.Pinned || len(least) == 0 || bound[g.Member] <= bound[least[0]]+1 {
			continue
		}
		if g.Name == name {
			return least[0]
		}
		bound[g.Member]--
		bound[least[0]]++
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

// Local stands for the member of cluster.View.Local, whatever its name and ID are.
const Local = "=local"

// find returns the ID of the member with the wanted name or hexadecimal ID.
func find(v cluster.View, wanted string) (uint64, error) {
	id, hexErr := strconv.ParseUint(wanted, 16, 64)
	for _, m := range v.Members {
		if m.Name == wanted || hexErr == nil && m.Id == id || wanted == Local && m.Id == v.Local {
			return m.Id, nil
		}
	}
	return 0, fmt.Errorf("member %q is not in the cluster", wanted)
}
