package watch

import (
	"slices"
	"time"
)

// Limits of holding back. A response costs a gateway and its client far more than one more
// event in it does. So when a crowd watches a key that changes faster than all of them can be
// told, each gets several revisions in a response, as a watcher does that catches up.
const (
	// crowdMin is how many watchers of one key or range are a crowd.
	crowdMin = 256
	// holdPerResponse is how long the next responses to crowds gather, for each that was sent.
	holdPerResponse = 50 * time.Microsecond
	holdMax         = 15 * time.Millisecond
)

// crowds are the streams that were given responses as part of a crowd, and not woken for them.
// Any other response wakes its stream at once, and so does the first after a quiet time.
type crowds struct {
	held      []*stream
	responses int // given to them
	until     time.Time
	due       *time.Timer // fires at until, while some are held
}

func (c *crowds) hold(s *stream) {
	if c.responses++; !s.held {
		s.held = true
		c.held = append(c.held, s)
	}
}

// maybeRelease has the streams of crowds woken, if it is time.
func (h *Hub) maybeRelease() {
	c := &h.crowds
	if len(c.held) == 0 {
		return
	}
	if left := time.Until(c.until); left > 0 {
		c.due.Reset(left)
		return
	}
	for _, s := range c.held {
		s.held = false
		h.wakeLater(s)
	}
	clear(c.held)
	c.until = time.Now().Add(min(time.Duration(c.responses)*holdPerResponse, holdMax))
	c.held, c.responses = c.held[:0], 0
	c.due.Stop()
}

// backlogMin is the number of waiting responses from which those of any watcher are merged. Below it, a watcher
// outside a crowd gets one response for each revision, as a synced watcher of etcd does.
const backlogMin = 16

// coalesce merges, in place, the responses that each watcher of a crowd has among those of a stream. In a backlog, it
// also merges the consecutive responses of any other watcher. No event moves past a response of another kind, such
// as progress or a cancel. A merged response has the limits of a catch-up.
func coalesce(taken []response) []response {
	out, barrier := taken[:0], 0
	for _, r := range taken {
		w := r.watcher
		switch {
		case !r.crowd:
			if w != nil && len(taken) >= backlogMin && len(out) > 0 && out[len(out)-1].absorb(r) {
				continue
			}
			barrier = len(out) + 1
		case w.merging >= barrier && w.merging < len(out) && out[w.merging].absorb(r):
			continue
		default:
			w.merging = len(out)
		}
		out = append(out, r)
	}
	clear(taken[len(out):])
	return out
}

// absorb appends the events of next to r and takes its header, if both are for the same watcher and the result is
// within the limits. The bytes remain the sum that the outbox has counted.
func (r *response) absorb(next response) bool {
	if r.watcher != next.watcher || r.bytes+next.bytes > catchUpBytesMax || r.events == catchUpRevisionsMax {
		return false
	}
	if r.events == 1 { // other streams may share this message
		r.message = &Message{buffers: slices.Clone(r.message.buffers)}
	}
	buffers := next.message.buffers
	r.message.buffers[0] = buffers[0]
	r.message.buffers = append(r.message.buffers, buffers[len(buffers)-1])
	r.bytes, r.events = r.bytes+next.bytes, r.events+1
	return true
}
