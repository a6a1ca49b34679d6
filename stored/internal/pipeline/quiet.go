package pipeline

import (
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// eventsLinger is how long a store builds events after its last reason to do so. A gateway that the store has refused
// returns within that time. The cluster simulation lowers it.
var eventsLinger = 3 * time.Second

// quiet reports whether nobody needs the events of a response. A new term counts as a need, because this store may become the
// publisher, and its ring must then continue where the previous publisher has stopped. The caller holds mu.
func (p *Pipeline) quiet(r *consensuspb.DeliverResponse, now time.Duration) bool {
	if !p.HasBus {
		return false
	}
	if p.Ring.Wanted() || r.Publish || logid.Term(r.Term) > p.State.View().Term {
		p.mu.eventsUntil = now + eventsLinger
	}
	return now >= p.mu.eventsUntil
}
