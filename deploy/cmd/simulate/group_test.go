package main

import (
	"math"
	"os"
	"strings"
	"testing"
)

// TestLimitsThatAreKnown: one client waits for every stage in turn, and many fill the
// narrowest one.
func TestLimitsThatAreKnown(t *testing.T) {
	g := usual
	cpu, disk, network := g.costs()
	for clients, seconds := range map[int]float64{1: cpu + disk + network + g.syncSeconds + g.roundTripSeconds, 10_000: max(cpu, disk, network)} {
		g.clients = clients
		if got := g.simulate(); math.Abs(got*seconds-1) > 0.01 {
			t.Errorf("%d clients: %.0f a second, want %.0f", clients, got, 1/seconds)
		}
	}
}

func TestDocsHaveThisTable(t *testing.T) {
	text, err := os.ReadFile("README.md")
	if want := table(); err != nil || !strings.Contains(string(text), want) {
		t.Errorf("README.md (%v) lacks\n%s", err, want)
	}
}
