package watch

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/grpc/mem"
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

// coalesce makes one response of those that a crowd's watcher has among a stream's, in place.
// Nothing moves past a response of another kind, such as progress or a cancel.
func coalesce(taken []response) []response {
	out := taken[:0]
	for rest := taken; len(rest) > 0; {
		run := rest[:max(1, crowdRun(rest))]
		rest = rest[len(run):]
		slices.SortStableFunc(run, func(a, b response) int { return cmp.Compare(a.id, b.id) })
		for len(run) > 0 {
			n := 1
			for n < len(run) && run[n].id == run[0].id {
				n++
			}
			out, run = append(out, merge(run[:n])), run[n:]
		}
	}
	clear(taken[len(out):])
	return out
}

// crowdRun counts the responses to crowds at the beginning, as many as one response may hold.
func crowdRun(rs []response) int {
	bytes := 0
	for i, r := range rs {
		if bytes += r.bytes; !r.crowd || bytes > catchUpBytesMax || i == catchUpRevisionsMax {
			return i
		}
	}
	return len(rs)
}

// merge puts the events of one watcher's responses behind the last one's header and id.
func merge(rs []response) response {
	last := rs[len(rs)-1]
	if len(rs) == 1 {
		return last
	}
	head := last.message.buffers[:len(last.message.buffers)-last.events]
	all := response{message: &Message{buffers: append(make(mem.BufferSlice, 0, len(head)+len(rs)), head...)}}
	for _, r := range rs {
		all.message.buffers = append(all.message.buffers, r.message.buffers[len(head):]...)
		all.bytes, all.events = all.bytes+r.bytes, all.events+r.events // as the outbox counted them
	}
	return all
}
