package robustness

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/quartet-kv/quartet/deploy/test/machines"
)

// Worst of a poor network.
const (
	lossMax  = 0.05
	delayMax = 30 * time.Millisecond
)

// partition keeps some hosts from the others, or from hearing them, or from being
// heard; or only two from each other. Clients still reach all: a gateway that alone
// lost the quorum is among the cases.
func partition(ctx context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	hosts := s.hostNames()
	r.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	n := 1
	if r.IntN(2) == 0 {
		n += r.IntN(len(hosts) - 1)
	}
	some, others := hosts[:n], hosts[n:]
	if r.IntN(4) == 0 {
		some, others = hosts[:1], hosts[1:2]
	}
	way := []string{"cut off from", "not heard by", "deaf to"}[r.IntN(3)]
	say("%v %s %v", some, way, others)
	links := make(map[machines.Link]machines.Condition)
	for _, a := range some {
		for _, b := range others {
			a, b := s.hosts[a].Addr, s.hosts[b].Addr
			if way != "deaf to" {
				links[machines.Link{From: a, To: b}] = machines.Condition{Loss: 1}
			}
			if way != "not heard by" {
				links[machines.Link{From: b, To: a}] = machines.Condition{Loss: 1}
			}
		}
	}
	s.network.Set(links)
	s.lasts(ctx, r)
	s.network.Set(nil)
	return s.ready()
}

// poorNetwork loses, holds up and reorders packets, of all hosts or of one, which NATS may
// be, while something else happens to a process.
func poorNetwork(ctx context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	hosts := s.hostNames()
	one := hosts[r.IntN(len(hosts))]
	all := r.IntN(2) == 0
	c := machines.Condition{Loss: r.Float64() * lossMax, Delay: time.Duration(r.Int64N(int64(delayMax))), Jitter: time.Duration(r.Int64N(int64(delayMax)))}
	if all {
		one = "every host"
	}
	say("%s has %+v", one, c)
	links := make(map[machines.Link]machines.Condition)
	for _, a := range hosts {
		for _, b := range hosts {
			if all || a == one || b == one {
				links[machines.Link{From: s.hosts[a].Addr, To: s.hosts[b].Addr}] = c
			}
		}
	}
	s.network.Set(links)
	defer s.network.Set(nil)
	return disturbed(anybody)(ctx, s, r, say)
}
