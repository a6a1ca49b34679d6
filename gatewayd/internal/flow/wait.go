package flow

import (
	"context"
	"slices"
)

// waiter is an admitted call that waits for memory.
type waiter struct {
	take  func() bool // takes the memory if there is room; it runs with the mutex of the Budget
	ready chan struct{}
}

// await waits until take has succeeded or ctx ends. It tries again after each release of a response or a backlog, and at
// each tick. take may have succeeded even if await fails.
func (b *Budget) await(ctx context.Context, take func() bool) error {
	b.mu.Lock()
	if take() {
		b.mu.Unlock()
		return nil
	}
	w := &waiter{take: take, ready: make(chan struct{})}
	b.waiters = append(b.waiters, w)
	b.alertLocked()
	b.mu.Unlock()
	select {
	case <-w.ready:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiters = slices.DeleteFunc(b.waiters, func(other *waiter) bool { return other == w })
	return ctx.Err()
}

// wakeLocked ends the waits for which there is room, in the order of the queue.
func (b *Budget) wakeLocked() {
	b.waiters = slices.DeleteFunc(b.waiters, func(w *waiter) bool {
		taken := w.take()
		if taken {
			close(w.ready)
		}
		return taken
	})
}

// ReadAhead waits until a stream may read from a store at the pace of its client, and counts the bytes that the store sends
// ahead. A store in the same process holds twice as much again. Most streams need far less, so only a measurement can make the
// wait a reason to close connections. The caller must call EndReadAhead, also after an error.
func (c *Call) ReadAhead(ctx context.Context, bytes int64) error {
	if !c.limited() {
		return nil
	}
	return c.budget.await(ctx, func() bool {
		taken := c.takeLocked(ahead, 3*bytes, aheadLevel, false)
		if !taken && c.budget.measuredAboveLocked(3*bytes+c.budget.guarantee(), aheadLevel) {
			c.budget.starveLocked()
		}
		return taken
	})
}

// EndReadAhead releases the memory of ReadAhead.
func (c *Call) EndReadAhead() {
	if !c.limited() {
		return
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.addLocked(ahead, -c.charged[ahead])
	c.budget.wakeLocked()
}
