package main

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/bench"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// pulse makes calls at a steady rate, whatever the answers take, so that a call
// that has to wait counts as much as those that would have come meanwhile.
type pulse struct {
	period time.Duration
	call   func(ctx context.Context, n int) error
	stop   func() // cancels the calls and waits for them; set by startPulse
	mu     sync.Mutex
	beats  []beat
}

type beat struct {
	due    time.Time
	took   time.Duration
	failed bool
}

const (
	// pulseWithin bounds a call.
	pulseWithin = 30 * time.Second
	// pulseCallsMax is how many calls may be under way; more are not begun, and
	// count as late once there is room.
	pulseCallsMax = 5000
)

func newPulse(rate int, call func(context.Context, int) error) *pulse {
	return &pulse{period: time.Second / time.Duration(rate), call: call}
}

// run returns when ctx has ended and all calls have.
func (p *pulse) run(ctx context.Context) {
	room := make(chan struct{}, pulseCallsMax)
	var calls sync.WaitGroup
	defer calls.Wait()
	began := time.Now()
	for n := 0; ; n++ {
		due := began.Add(time.Duration(n) * p.period)
		if clock.Sleep(ctx, time.Until(due)) != nil {
			return
		}
		select {
		case room <- struct{}{}:
		case <-ctx.Done():
			return
		}
		calls.Go(func() {
			defer func() { <-room }()
			p.beat(ctx, n, due)
		})
	}
}

func (p *pulse) beat(ctx context.Context, n int, due time.Time) {
	// The call must not inherit a deadline of ctx. gRPC compares a deadline with the clock, so it can fail the
	// call before ctx has ended, and the end of the measurement would count as a failure of the cluster.
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), pulseWithin)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	err := p.call(limited, n)
	if ctx.Err() != nil {
		return // cut off by the end
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.beats = append(p.beats, beat{due, time.Since(due), err != nil})
}

// between returns the 99th percentile of the latency of the calls that were due in a period, and the number of those
// calls that have failed. A latency counts from the time at which the call was due.
func (p *pulse) between(began, ended time.Time) (p99 time.Duration, failed int) {
	var took []time.Duration
	for _, b := range p.beats {
		if b.due.Before(began) || b.due.After(ended) {
			continue
		}
		took = append(took, b.took)
		if b.failed {
			failed++
		}
	}
	if len(took) == 0 {
		return 0, 0
	}
	slices.Sort(took)
	return bench.Percentile(took, 99), failed
}
