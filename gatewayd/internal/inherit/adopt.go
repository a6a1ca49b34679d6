package inherit

import (
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/services/cluster"
)

// Web has the guards that a gateway inherits, and can make stricter while it runs.
type Web struct {
	CORS        []string
	WithoutJSON bool
}

// Majority returns the number of members that are more than half of those with a gateway.
func Majority(view cluster.View) int { return len(memberGateways(view))/2 + 1 }

// Narrowed returns w without what the given number of members refuses. The result never admits more than w. It keeps the
// guards that are named in fixed.
func (w Web) Narrowed(view cluster.View, least int, fixed []string) Web {
	var lists [][]string
	var withoutJSON int
	for _, m := range memberGateways(view) {
		lists = append(lists, strings.FieldsFunc(m.Settings[originsGuard], func(r rune) bool { return r == ',' }))
		if m.Settings[jsonGuard] == "true" {
			withoutJSON++
		}
	}
	if !slices.Contains(fixed, jsonGuard) && withoutJSON >= least {
		w.WithoutJSON = true
	}
	refused := func(origin string) bool {
		var refusing int
		for _, list := range lists {
			if !admits(list, origin) {
				refusing++
			}
		}
		return refusing >= least || !admits(w.CORS, origin)
	}
	if !slices.Contains(fixed, originsGuard) && slices.ContainsFunc(w.CORS, refused) {
		// The members' lists supply the origins that replace a wildcard.
		kept := slices.DeleteFunc(slices.Concat(w.CORS, slices.Concat(lists...)), refused)
		w.CORS = slices.Compact(slices.Sorted(slices.Values(kept)))
	}
	return w
}

func admits(origins []string, origin string) bool {
	return hasWildcard(origins) || slices.Contains(origins, origin)
}
