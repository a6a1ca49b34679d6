package watch

// burstWatchersMin is the number of new watchers that must wait for a reader within one tick to make a burst.
const burstWatchersMin = 8

// burst detects that many watchers are being created at old revisions. A read for the first of them would have to be
// repeated for the later ones. So during a burst, the new watchers get one reader for each tick, and share the rest of
// the work afterwards.
type burst struct {
	arrivals int  // since the last tick
	previous bool // the last tick has ended with a burst
	turn     bool // the reader of this tick has not started yet
	// waiting is the number of unsynced watchers that are fresh.
	waiting int
	ticks   uint64
}

func (b *burst) active() bool { return b.previous || b.arrivals >= burstWatchersMin }

// defers reports whether new watchers must wait for the next tick.
func (b *burst) defers() bool { return b.active() && !b.turn }

// needsTicks reports whether a tick would change the state.
func (b *burst) needsTicks() bool { return b.previous || b.arrivals > 0 }

func (b *burst) tick() {
	b.previous = b.arrivals >= burstWatchersMin
	b.arrivals = 0
	b.ticks++
	b.turn = b.previous
}

// countArrival counts a new watcher that needs a reader and sets its heldUntil, unless it has the readers to itself.
func (h *Hub) countArrival(w *watcher) {
	if len(h.cohorts) > 0 || h.burst.active() {
		h.burst.arrivals++
		w.heldUntil = h.burst.ticks + 1
	}
}
