package flow

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/errs"
)

const (
	// warningInterval is the shortest time between two warnings about refusals.
	warningInterval = time.Minute
	// findingTime is how long a refusal stays a finding.
	findingTime = 30 * time.Second
	// uncertainFactor multiplies the patience of a call while no measurement has confirmed the shortage.
	uncertainFactor = 4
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
func (b *Budget) Findings() []*gatewaypb.Finding {
	if !b.refusedWithin(findingTime) {
		return nil
	}
	return []*gatewaypb.Finding{{
		Severity: "ticket", Kind: "memory", Subject: "memory",
		Detail: "is short, so the gateway refuses requests or disconnects stalled clients",
		Remedy: "raise the container's memory limit or --memory-budget, or add gateways; the gateway's log names the limit and the clients",
	}}
}

// persist calls admit with the mutex of the Budget until it succeeds, or refuses the call when the patience of its method has
// run out. The wait slows a client that retries at once. It lasts longer while only estimates keep the call out, because a
// busy machine takes long to measure.
func (c *Call) persist(ctx context.Context, admit func() bool) error {
	b, m := c.budget, c.method
	for waited := time.Duration(0); ; waited += tickInterval {
		b.mu.Lock()
		admitted := admit()
		if !admitted {
			b.alertLocked()
		}
		certain := b.limits.Other != nil || b.gauge.latest.needed+b.guarantee() > b.bytesAt(m.level)
		b.mu.Unlock()
		switch {
		case admitted:
			return nil
		case waited >= m.patience && (certain || waited >= uncertainFactor*m.patience):
			return c.Refuse()
		}
		select {
		case <-time.After(tickInterval):
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}
