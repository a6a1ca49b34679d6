package simulation

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

// pause imitates SIGSTOP, because goroutines cannot be stopped. The process exchanges no bytes, finishes no sync, and
// gets no ticks from its clock.Clock. Its other timers still fire.
func (n *nemesis) pause(m *machine) func() {
	m.pauses.Add(1)
	reconnect := n.network.inject(linkFault{cut: true, matches: m.isOn})
	resume := n.delaySyncs("pause", m, time.Hour)
	return func() {
		m.pauses.Add(-1)
		resume()
		reconnect()
	}
}

// pausingClock is the clock of a separate daemon. Its tickers are silent while the machine is paused.
type pausingClock struct {
	clock.Clock
	machine *machine
}

func (c pausingClock) Ticker(d time.Duration) clock.Ticker {
	ctx, stop := context.WithCancel(context.Background())
	inner, ticks := c.Clock.Ticker(d), make(chan time.Time, 1)
	go func() {
		defer inner.Stop()
		for ctx.Err() == nil {
			select {
			case now := <-inner.C():
				if c.machine.pauses.Load() == 0 && len(ticks) == 0 {
					ticks <- now
				}
			case <-ctx.Done():
			}
		}
	}()
	return pausingTicker{ticks, stop}
}

type pausingTicker struct {
	ticks <-chan time.Time
	stop  context.CancelFunc
}

func (t pausingTicker) C() <-chan time.Time { return t.ticks }
func (t pausingTicker) Stop()               { t.stop() }
