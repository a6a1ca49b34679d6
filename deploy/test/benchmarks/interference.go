package main

import (
	"fmt"
	"io"
	"runtime"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// Phases of a measurement.
const (
	before = iota
	during
	after
	phases
)

// Interference is what clients noticed of an event.
type Interference struct {
	Event, Target string
	Took          time.Duration // of the event
	Puts, Gets    [phases]Spread
	// Events are those of the puts, at a watcher.
	Events [phases]Spread
	// Cores that were in use on average, by whatever runs on the machine; 0 if unknown.
	Cores [phases]float64
}

// Spread is of latencies, each counted from when the call was due.
type Spread struct {
	P50, P90, P99, Max time.Duration
	Failed             int // calls that ended in an error
}

// middle has the median of each figure of several rounds, and all failures.
func middle(rounds []Interference) Interference {
	m := rounds[0]
	m.Took = bench.Median(rounds, func(r Interference) time.Duration { return r.Took })
	for phase := range phases {
		m.Puts[phase] = middleSpread(rounds, func(r Interference) Spread { return r.Puts[phase] })
		m.Gets[phase] = middleSpread(rounds, func(r Interference) Spread { return r.Gets[phase] })
		m.Events[phase] = middleSpread(rounds, func(r Interference) Spread { return r.Events[phase] })
		m.Cores[phase] = bench.Median(rounds, func(r Interference) float64 { return r.Cores[phase] })
	}
	return m
}

func middleSpread(rounds []Interference, of func(Interference) Spread) Spread {
	s := Spread{
		P50: bench.Median(rounds, func(r Interference) time.Duration { return p50(of(r)) }),
		P90: bench.Median(rounds, func(r Interference) time.Duration { return p90(of(r)) }),
		P99: bench.Median(rounds, func(r Interference) time.Duration { return p99(of(r)) }),
		Max: bench.Median(rounds, func(r Interference) time.Duration { return slowest(of(r)) }),
	}
	for _, r := range rounds {
		s.Failed += of(r).Failed
	}
	return s
}

// instant is a moment, and what the machine's cores had done until then.
type instant struct {
	time.Time
	idle time.Duration
}

func now() instant {
	idle, _ := harness.MachineIdle() // 0 where the system does not tell
	return instant{time.Now(), idle}
}

// cores that were in use on average since then.
func (i instant) cores(since instant) float64 {
	if i.idle == 0 {
		return 0
	}
	return float64(runtime.NumCPU()) * max(0, 1-float64(i.idle-since.idle)/float64(i.Sub(since.Time)))
}

// WriteMeanwhile writes a table.
func WriteMeanwhile(w io.Writer, cfg Meanwhile, rows []Interference) error {
	caption := fmt.Sprintf("%d members, %d puts and %d gets per second; values before, during and after the event; latency is measured from each request's scheduled start; median of %d\n\n", cfg.Members, cfg.Rate, cfg.Rate, cfg.Rounds)
	header := fmt.Sprintf("event | target | duration | put p50, ms | put p90, ms | put p99, ms | slowest put, ms | get p99, ms | slowest get, ms | watch p50, ms | watch p90, ms | watch p99, ms | cores in use, of %d | failed", runtime.NumCPU())
	return bench.WriteTable(w, caption, header, rows, func(r Interference) string {
		failed := 0
		for phase := range phases {
			failed += r.Puts[phase].Failed + r.Gets[phase].Failed
		}
		return fmt.Sprintf("%s | %s | %.1f s | %s | %s | %s | %s | %s | %s | %s | %s | %s | %s | %d", events[r.Event].title(cfg), r.Target, r.Took.Seconds(),
			millis(r.Puts, p50), millis(r.Puts, p90), millis(r.Puts, p99), millis(r.Puts, slowest), millis(r.Gets, p99), millis(r.Gets, slowest),
			millis(r.Events, p50), millis(r.Events, p90), millis(r.Events, p99), course(r.Cores), failed)
	})
}

func p50(s Spread) time.Duration     { return s.P50 }
func p90(s Spread) time.Duration     { return s.P90 }
func p99(s Spread) time.Duration     { return s.P99 }
func slowest(s Spread) time.Duration { return s.Max }

// millis is the course of a latency.
func millis(s [phases]Spread, of func(Spread) time.Duration) string {
	var figures [phases]float64
	for phase := range s {
		figures[phase] = bench.Micros(of(s[phase])) / 1000
	}
	return course(figures)
}

// course is a figure before, during and after.
func course(figures [phases]float64) string {
	var shown []string
	for _, f := range figures {
		shown = append(shown, fmt.Sprintf("%.1f", f))
	}
	return strings.Join(shown, " → ")
}
