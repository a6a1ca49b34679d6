package flow

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// warningInterval is the shortest time between two warnings about refusals.
	warningInterval = time.Minute
	// findingTime is how long a refusal stays a finding.
	findingTime = 30 * time.Second
	// uncertainFactor multiplies the patience of a call while no measurement has confirmed the shortage.
	uncertainFactor = 4
	backoffMax      = time.Minute
)

// errShort refuses a call that the client should repeat. It must not have one of etcd's texts: clientv3 would convert it to
// an error without a code, and end the watches that wait for a refused login.
var errShort = status.Error(codes.Unavailable, "quartet: too many requests for the gateway's memory")

// Refuse records that the call fails for lack of memory, and returns the error for its client.
func (c *Call) Refuse() error {
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	return c.refuseLocked()
}

// refuseLocked implements Refuse. It counts a call once, and logs at most one refusal in warningInterval.
func (c *Call) refuseLocked() error {
	if c.refusal != nil {
		return c.refusal
	}
	b := c.budget
	c.refusal = errs.ErrRequestTooManyRequests
	if c.method.retried {
		c.refusal = errShort
	}
	if c.method.kind == streams && c.conn.refusedSince.IsZero() {
		c.conn.refusedSince = time.Now()
	}
	b.countRefusal()
	b.alertLocked()
	if !c.served.Load() && b.OnRefusal != nil {
		b.OnRefusal(c.name, c.refusal)
	}
	b.warning.Do(func() {
		// A log can block.
		go b.log.Warn("refusing requests because the process is short of memory; raise --memory-budget or add gateways",
			"client", c.control.Address(), "needed_bytes", b.needLocked(), "budget_bytes", b.limits.Process, "calls_bytes", b.held[calls],
			"streams_bytes", b.held[streams]+b.held[keepAlives], "unread_bytes", b.held[events]+b.held[copies]+b.responses.bytes)
	})
	return c.refusal
}

// countRefusal counts a refused call or a closed connection.
func (b *Budget) countRefusal() {
	b.refusals.Add(1)
	b.refusedAt.Store(new(time.Now()))
}

// refusedWithin reports whether the last refusal is at most d old.
func (b *Budget) refusedWithin(d time.Duration) bool {
	at := b.refusedAt.Load()
	return at != nil && time.Since(*at) <= d
}

// Findings returns a finding if the gateway has recently refused or disconnected a client.
func (b *Budget) Findings() (found diagnosis.List) {
	if b.refusedWithin(findingTime) {
		found.Add(diagnosis.MemoryShort, "", "is short, so the gateway refuses requests or disconnects stalled clients")
	}
	return found
}

// persist calls admit with the mutex of the Budget until it succeeds, or refuses the call when the patience of its method has
// run out. The wait lasts longer while only estimates keep the call out, because a busy machine takes long to measure.
//
// clientv3 retries a watch stream at once, with a login. A stream therefore waits for as long as those of its connection have
// been refused, up to backoffMax.
func (c *Call) persist(ctx context.Context, admit func() bool) error {
	b, m := c.budget, c.method
	began := time.Now()
	for {
		b.mu.Lock()
		admitted := admit()
		limit := m.patience
		if !admitted {
			b.alertLocked()
		}
		if !b.measuredAboveLocked(b.guarantee(), m.level) {
			limit *= uncertainFactor
		}
		if m.kind == streams && !c.conn.refusedSince.IsZero() {
			limit = max(limit, min(began.Sub(c.conn.refusedSince), backoffMax))
		}
		b.mu.Unlock()
		switch {
		case admitted:
			return nil
		case time.Since(began) >= limit:
			return c.Refuse()
		}
		err := clock.Sleep(ctx, tickInterval)
		if err != nil {
			return status.FromContextError(err).Err()
		}
	}
}
