package main

import (
	"math"
	"slices"
)

const (
	// framingBytes is what a put has in the log beside its value: key and headers.
	framingBytes = 64
	// messageBytes is the most that the leader sends, or a store applies, at once.
	messageBytes = 1 << 20
	// applyPuts is the most that a store applies before it answers.
	applyPuts = 256
	// Seconds of simulated time.
	warmUp, measured = 5, 60
)

// group is one raft group of equal machines. Each client has one put under way.
type group struct {
	members, clients, valueBytes            int
	cpuSeconds, cores                       float64
	syncSeconds, diskBytesPerSecond         float64
	roundTripSeconds, networkBytesPerSecond float64
}

// costs are the seconds that one put takes of each. It is written twice, to the log and
// to the store, and the leader sends it to every follower.
func (g group) costs() (cpu, disk, network float64) {
	bytes := float64(g.valueBytes + framingBytes)
	return g.cpuSeconds / g.cores, 2 * bytes / g.diskBytesPerSecond, float64(g.members-1) * bytes / g.networkBytesPerSecond
}

// stage takes all puts that wait, up to a limit, as one batch whenever it is free.
type stage struct {
	perBatch, perPut float64 // seconds
	putsMax          int
	wire             bool // always free: batches follow each other

	waiting int
	running []batch
}

type batch struct {
	puts int
	ends float64
}

// simulate returns puts a second. They go round: the leader's network, the wire there and
// back, a follower's disk, the CPU, and to their client, which sends the next. The leader's
// own disk works meanwhile and is never the later one.
func (g group) simulate() float64 {
	cpu, disk, network := g.costs()
	message := max(1, messageBytes/(g.valueBytes+framingBytes))
	ring := []*stage{
		{perPut: network, putsMax: message, waiting: g.clients},
		{perBatch: g.roundTripSeconds, putsMax: g.clients, wire: true},
		{perBatch: g.syncSeconds, perPut: disk, putsMax: g.clients},
		{perPut: cpu, putsMax: min(message, applyPuts)},
	}
	answered, ends := 0, make([]float64, len(ring))
	for now := 0.0; now < warmUp+measured; {
		for i, s := range ring {
			ends[i] = s.advance(now)
		}
		now = slices.Min(ends)
		i := slices.Index(ends, now)
		puts := ring[i].running[0].puts
		ring[i].running = ring[i].running[1:]
		ring[(i+1)%len(ring)].waiting += puts
		if i == len(ring)-1 && now > warmUp {
			answered += puts
		}
	}
	return float64(answered) / measured
}

// advance begins a batch if it can, and returns when the next one ends.
func (s *stage) advance(now float64) float64 {
	if puts := min(s.waiting, s.putsMax); puts > 0 && (s.wire || len(s.running) == 0) {
		s.waiting -= puts
		// The conversion keeps compilers from fusing, so that all machines get one table.
		s.running = append(s.running, batch{puts, now + s.perBatch + float64(float64(puts)*s.perPut)})
	}
	if len(s.running) == 0 {
		return math.Inf(1)
	}
	return s.running[0].ends
}
