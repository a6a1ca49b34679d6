package watch

import "slices"

// backlogMin is the number of responses that etcd queues for a stream. Beyond it, a watcher of etcd falls behind and gets
// several revisions in one response.
const backlogMin = 128

// coalesce merges, in place, the consecutive responses of each watcher if more than backlogMin responses wait. A merged
// response has the limits of a catch-up.
func coalesce(taken []response) []response {
	if len(taken) <= backlogMin {
		return taken
	}
	out := taken[:1]
	for _, r := range taken[1:] {
		if r.watcher == nil || !out[len(out)-1].absorb(r) {
			out = append(out, r)
		}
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
	r.absorbed++
	return true
}
