package apply_test

import (
	"fmt"
	"hash/fnv"
	"testing"
)

// TestRefusalsAreThoseOfEarlierBuilds pins the protocol, permission check, alarms and hash of each kind. Stores of
// different releases must agree on them. If the generator changes, take the number from the commit before.
func TestRefusalsAreThoseOfEarlierBuilds(t *testing.T) {
	const want = 0x48f97fc74c6a40e7
	h := fnv.New64a()
	for seed := range uint64(8) {
		g := generate(t, seed)
		for _, result := range g.results {
			for _, c := range result.decided {
				fmt.Fprintln(h, c.refusal)
			}
		}
		view := g.machine.View()
		fmt.Fprintln(h, view.Hash, view.Stamp, g.open)
	}
	if h.Sum64() != want {
		t.Errorf("digest %#x, want %#x", h.Sum64(), uint64(want))
	}
}
