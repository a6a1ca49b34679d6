package watch

const (
	// catchUpBytesMin is the size to which a short budget can lower catchUpBytesMax.
	catchUpBytesMin = 16 << 10
	// uncheckedBytesMax is the cost of the responses that a stream gets before the hub asks the budget again.
	uncheckedBytesMax = 4 << 10
	// behindMin is the number of watchers that responseBytes always leaves room for.
	behindMin = 16
)

// responseBytes returns the size at which the response to a watcher that is behind ends. gRPC cannot drop a response that
// it has queued, so the budget must have room for a few to each of these watchers, in case their clients have stopped.
func (h *Hub) responseBytes() int {
	behind := max(h.states[unsynced]+h.states[reading]+h.states[victim], behindMin)
	return int(min(max(h.deps.Budget.BacklogRoom()/int64(4*behind), catchUpBytesMin), catchUpBytesMax))
}

// feedStarved lets as many starved streams continue as the budget has room for. The others would only read events that
// must be dropped again. The order of the map is random, so no stream is always last.
func (h *Hub) feedStarved() {
	if len(h.starved) == 0 {
		return
	}
	room := h.deps.Budget.BacklogRoom()
	first := true
	for s, cost := range h.starved {
		if !s.paused && s.call.MayQueue(cost) && (room > 0 || first) {
			first = false
			room -= cost
			h.onDrained(s)
		}
	}
}
