package listener

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// ageJitterDivisor spreads the ages of connections over the last tenth of the limit. Clients that have connected together
// then do not reconnect together.
const ageJitterDivisor = 10

// callers records the kinds of calls that a connection has carried.
type callers struct {
	tolerant, intolerant atomic.Bool
}

// NoteCall records whether the caller of ctx is known to tolerate a GOAWAY. It does not block.
func NoteCall(ctx context.Context, tolerant bool) {
	switch c := infoOf(ctx).client; {
	case c == nil:
	case tolerant:
		c.callers.tolerant.Store(true)
	default:
		c.callers.intolerant.Store(true)
	}
}

// limitAge calls retire when the new connection c is about as old as age.
func (c *client) limitAge(age time.Duration) { c.retireAfter(age - rand.N(age)/ageJitterDivisor) }

func (c *client) retireAfter(wait time.Duration) {
	timer := time.AfterFunc(wait, c.retire)
	context.AfterFunc(c.ctx, func() { timer.Stop() })
}

// retire sends a GOAWAY that lets the calls in flight continue, unless only intolerant callers have used the connection.
// An unused connection has no call to lose. It must be retired too, because a client whose streams are quiet keeps it
// for its next stream.
func (c *client) retire() {
	if c.callers.intolerant.Load() && !c.callers.tolerant.Load() {
		return
	}
	c.sendAway(0)
	c.drain()
}
