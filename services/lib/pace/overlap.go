package pace

import "time"

// RoundsMax is the largest number of rounds that an Overlap allows in flight.
const RoundsMax = 16

const (
	// spacingMin is the part of the shortest round time that each round in flight needs. Rounds on a local network
	// therefore never overlap, and their batches stay large.
	spacingMin = time.Millisecond
	// shortestAgeMax is the time after which the shortest round time is measured again.
	shortestAgeMax = 10 * time.Second
)

// Overlap decides when a sender may start a round while earlier rounds are in flight. A round is a request and its
// response.
//
// The number of rounds in flight follows the shortest recent round time. That time grows with the distance, but hardly
// with the load. The rounds are spread evenly over the latest round time. Otherwise a burst of callers would use all
// rounds at once, and the next callers would wait for a whole round trip.
//
// The zero value allows one round at a time. All times are values of one clock.Clock. An Overlap is not safe for
// concurrent use.
type Overlap struct {
	shortest, latest time.Duration // round times
	shortestAt       time.Duration
	startedAt        time.Duration // of the newest round
}

// Limit returns the number of rounds that may be in flight.
func (o *Overlap) Limit() int {
	return int(min(max(o.shortest/spacingMin, 1), RoundsMax))
}

// Delay returns the time until the next round may start, or 0 if it may start now. inFlight must be below Limit.
func (o *Overlap) Delay(now time.Duration, inFlight int) time.Duration {
	if inFlight == 0 {
		return 0
	}
	spacing := o.latest / time.Duration(o.Limit())
	return max(o.startedAt+spacing-now, 0)
}

// Started records the start of a round.
func (o *Overlap) Started(now time.Duration) { o.startedAt = now }

// Finished records the response to the round that started at startedAt.
func (o *Overlap) Finished(startedAt, now time.Duration) {
	o.latest = now - startedAt
	if o.shortestAt == 0 || o.latest <= o.shortest || now-o.shortestAt > shortestAgeMax {
		o.shortest, o.shortestAt = o.latest, now
	}
}
