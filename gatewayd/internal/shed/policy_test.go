package shed

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/proto/storepb"
)

// settle lets all gateways shed streams of one watcher, which go to any of the first reachable gateways. It returns the
// number of moves, and fails if streams still move after the given rounds.
func settle(t *testing.T, r *rand.Rand, loads []int64, reachable, rounds int) (moves int) {
	t.Helper()
	policies := make([]policy, len(loads))
	for round := range 2 * rounds {
		var pool []*storepb.GatewayState
		for i, load := range loads {
			pool = append(pool, &storepb.GatewayState{Name: fmt.Sprint(i), Watchers: load})
		}
		for i := range policies {
			q := policies[i].decide(standingOf(pool, fmt.Sprint(i), (*storepb.GatewayState).GetWatchers))
			moved := 0
			for q != nil && q.Take(t.Context(), 1) {
				loads[i]--
				loads[r.IntN(reachable)]++
				moved++
			}
			policies[i].moved(moved)
			moves += moved
			if moved > 0 && round >= rounds || moved > costMax/streamCost || round == 0 && moved > firstStreams {
				t.Fatalf("%d streams have moved in round %d, and the loads are %v", moved, round, loads)
			}
		}
	}
	return moves
}

func TestLoadsConvergeAndRest(t *testing.T) {
	for name, c := range map[string]struct {
		loads               []int64
		reachable           int
		largestMax          int64
		movesMax, roundsMax int
	}{
		"a few streams":                      {[]int64{6, 0}, 2, 5, 25, 25},
		"two new gateways":                   {[]int64{90, 0, 0}, 3, 40, 150, 40},
		"many streams":                       {[]int64{30_000, 0, 0}, 3, 12_500, 30_000, 120},
		"a small difference":                 {[]int64{120, 100, 80}, 3, 120, 0, 1},
		"all streams return":                 {[]int64{1000, 0}, 1, 1000, futileStreams, 5},
		"no client reaches the last gateway": {[]int64{900, 0, 0, 0}, 3, 480, 1200, 60},
	} {
		for seed := range uint64(50) {
			loads := slices.Clone(c.loads)
			moves := settle(t, rand.New(rand.NewPCG(seed, 0)), loads, c.reachable, c.roundsMax)
			if slices.Max(loads) > c.largestMax || moves > c.movesMax {
				t.Fatalf("%s, seed %d: the loads are %v after %d moves", name, seed, loads, moves)
			}
		}
	}
}

func TestFluctuationDoesNotRestartFutileShedding(t *testing.T) {
	var p policy
	moves := 0
	for round := range int64(1000) {
		pool := []*storepb.GatewayState{{Name: "own", Watchers: 20 + 14*(round/2%2)}, {Name: "other"}}
		if q := p.decide(standingOf(pool, "own", (*storepb.GatewayState).GetWatchers)); q != nil {
			p.moved(q.streams)
			moves += q.streams
		}
	}
	if moves > 2*futileStreams {
		t.Errorf("%d streams have moved, although none has arrived", moves)
	}
}
