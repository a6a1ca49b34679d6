package flow

import "math"

const (
	// backlogStepBytes is the step in which a backlog is counted. A client that keeps up with small events therefore never
	// needs the lock of the Budget.
	backlogStepBytes = 8 << 10
	// backlogShare is the part of the remaining room that the backlog of one stream may take.
	backlogShare = 16
	// queuedMessageBytes estimates the memory of a queued message without its content.
	queuedMessageBytes = 256
)

// BacklogRoom returns how many bytes the backlogs of all streams may still grow.
func (b *Budget) BacklogRoom() int64 {
	if b == nil {
		return math.MaxInt64
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.roomLocked(backlog)
}

// Cost returns the memory of some messages, which have the given bytes together, while they wait for the client.
func (c *Call) Cost(bytes, messages int) int64 {
	cost := int64(bytes)
	if c != nil && c.requestID != 0 {
		cost *= 1 + jsonFactor
	}
	return cost + int64(messages)*queuedMessageBytes
}

// KeepsUp reports whether the client has read all but a few bytes of its stream.
func (c *Call) KeepsUp() bool { return c == nil || c.backlog.Load() < backlogStepBytes }

// MayQueue reports whether a message of the given cost may join the backlog of a stream. A client that keeps up gets a
// small message always, and one of any size while there is room at all.
func (c *Call) MayQueue(cost int64) bool {
	if !c.limited() || c.backlog.Load()+cost < backlogStepBytes {
		return true
	}
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.fitsLocked(c.conn, backlog, 1) && (c.KeepsUp() || c.backlog.Load()+cost <= b.roomLocked(backlog)/backlogShare)
}

// Queue changes the backlog of a stream by the cost of messages that its handler holds. The Call itself counts a message
// from the moment at which the handler sends it.
func (c *Call) Queue(cost int64) {
	if !c.limited() {
		return
	}
	now := c.backlog.Add(cost)
	if now/backlogStepBytes != (now-cost)/backlogStepBytes {
		c.budget.mu.Lock()
		defer c.budget.mu.Unlock()
		c.addLocked(backlog, c.backlog.Load()/backlogStepBytes*backlogStepBytes-c.charged[backlog])
	}
}

// sending counts a message of the given size until delivered is called for it.
func (c *Call) sending(bytes int) {
	cost := min(c.Cost(bytes, 1), math.MaxInt32)
	c.mu.Lock()
	if len(c.unsent) == 0 {
		c.unsent = c.few[:0]
	}
	c.unsent = append(c.unsent, int32(cost))
	c.mu.Unlock()
	c.Queue(cost)
}

// delivered stops counting the oldest message, which has left the process. It does nothing if no message is counted.
func (c *Call) delivered() {
	c.mu.Lock()
	var cost int32
	if len(c.unsent) > 0 {
		cost = c.unsent[0]
		c.unsent = c.unsent[1:]
	}
	c.mu.Unlock()
	c.Queue(-int64(cost))
}
