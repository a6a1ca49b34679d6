package simulation

import (
	"context"
	"math/rand/v2"
	"time"
)

// momentWithin limits the wait for a moment.
const momentWithin = 5 * time.Second

// moments are the log messages of short steps, which a fault at a random time would seldom hit.
var moments = []string{
	"the process starts", "leader changed", "leader changed", "recovery decision", "state transfer started", "state transfer finished",
	"promoting member to voter", "engine swap started; the store serves no requests until it is done", "engine swap finished",
}

// awaitMoment returns the next machine that logs a randomly chosen moment. It returns nil after momentWithin, or when
// ctx ends.
func (w *world) awaitMoment(ctx context.Context, r *rand.Rand) *machine {
	select {
	case m := <-w.moments[pick(r, moments...)]:
		return m
	case <-time.After(momentWithin):
	case <-ctx.Done():
	}
	return nil
}

// offerMoment passes the machine to one caller of awaitMoment that waits for the message.
func (m *machine) offerMoment(message string) {
	select {
	case m.world.moments[message] <- m:
	default:
	}
}
