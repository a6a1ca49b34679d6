package load

import (
	"cmp"
	"math"
	"slices"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

// group is the load of the samples that share a name.
type group struct {
	name     string
	samples  []*sample
	amount   amount
	variance amount
}

func (g *group) add(samples ...*sample) {
	g.samples = append(g.samples, samples...)
	for _, s := range samples {
		g.amount.add(&s.amount)
		for m, n := range s.amount {
			g.variance[m] += n * n * (1 - s.probability)
		}
	}
}

// relativeError estimates the standard error of the group's load as a fraction of that load.
func (g *group) relativeError(m measure) float64 {
	if g.amount[m] == 0 {
		return 0
	}
	return math.Sqrt(g.variance[m]) / g.amount[m]
}

func (g *group) rates() *gatewaypb.Rates {
	return &gatewaypb.Rates{Name: []byte(g.name), Requests: g.amount[byRequests], Bytes: g.amount[byBytes], Events: g.amount[byEvents]}
}

// groupBy groups samples by name, with the busiest group first.
func groupBy(samples []*sample, m measure, nameOf func(*sample) string) []*group {
	var groups []*group
	byName := map[string]*group{}
	for _, s := range samples {
		name := nameOf(s)
		g := byName[name]
		if g == nil {
			g = &group{name: name}
			byName[name], groups = g, append(groups, g)
		}
		g.add(s)
	}
	sortGroups(groups, m)
	return groups
}

func sortGroups(groups []*group, m measure) {
	slices.SortFunc(groups, func(a, b *group) int {
		return cmp.Or(cmp.Compare(b.amount[m], a.amount[m]), cmp.Compare(b.amount[byEvents], a.amount[byEvents]), cmp.Compare(a.name, b.name))
	})
}

// busiest returns at most limit groups that have load in a measure or receive events, with the busiest group first.
// If the limit cuts an order by requests, the last third goes to the remaining groups with the most events.
func busiest(groups []*group, m measure, limit int) []*group {
	groups = slices.DeleteFunc(groups, func(g *group) bool { return g.amount[m] == 0 && g.amount[byEvents] == 0 })
	sortGroups(groups, m)
	if m == byRequests && len(groups) > limit {
		slices.SortStableFunc(groups[limit-limit/3:], func(a, b *group) int { return cmp.Compare(b.amount[byEvents], a.amount[byEvents]) })
	}
	return groups[:min(len(groups), limit)]
}

// A part of a prefix or of a host stands out if it has shareMin of the load that the busier parts have left.
// It also stands out if it has outlierShareMin of that load, and outlierFactor times the load of the median part.
const (
	shareMin        = 0.15
	outlierShareMin = 0.02
	outlierFactor   = 4
	// partErrorMax requires about four samples of a part, unless its load is exact.
	partErrorMax = 0.5
)

// split divides a group into parts. It returns the parts that stand out, and the rest under the group's name.
// share is usually shareMin.
func (g *group) split(m measure, share float64, nameOf func(*sample) string) (outstanding []*group, rest *group) {
	rest = &group{name: g.name}
	parts, left := groupBy(g.samples, m, nameOf), g.amount[m]
	for _, part := range parts {
		load, median := part.amount[m], parts[len(parts)/2].amount[m]
		large := load >= share*left || load >= outlierShareMin*left && load >= outlierFactor*median
		if part.name != g.name && load > 0 && large && part.relativeError(m) <= partErrorMax {
			outstanding, left = append(outstanding, part), left-load
		} else {
			rest.add(part.samples...)
		}
	}
	return outstanding, rest
}
