package shed

const (
	// A gateway begins to shed when its load exceeds its share by a quarter and by slack. It continues until the excess is
	// a tenth of its share.
	beginDivisor, endDivisor = 4, 10
	slack                    = 2
	// The first round moves at most firstStreams. The number doubles after each round that has helped.
	firstStreams = 4
	// Shedding is futile if so many rounds and streams have not helped. With two gateways, half of the streams return by chance.
	futileRounds, futileStreams = 4, 16
)

// standing compares one kind of load among the gateways that share it.
type standing struct {
	own, share int64
	// deficit is the load that the gateways below the share lack together. A move has helped if it has lowered the deficit.
	// A lower load of this gateway would prove less: gateways could pass streams around while one of them gets none.
	deficit int64
	// connections counts the client connections of the other gateways.
	connections int64
}

// policy decides how much of one kind of load a gateway sheds. The zero value has no history.
type policy struct {
	shedding bool
	// best has the lowest deficit since the load last changed clearly, and the connections at that time.
	best standing
	// streams is the limit of the last round.
	streams int
	// unhelpful counts what has moved since the deficit last fell.
	unhelpful struct{ rounds, streams int }
}

func clearlyAbove(n, base int64) bool { return n > base+base/beginDivisor+slack }

// decide returns the quota of this round, or nil if nothing is to move.
func (p *policy) decide(now standing) *Quota {
	switch {
	case clearlyAbove(now.deficit, p.best.deficit), p.futile() && clearlyAbove(now.connections, p.best.connections):
		*p = policy{best: now, streams: firstStreams}
	case now.deficit < p.best.deficit && !p.futile():
		*p = policy{best: now, streams: min(2*p.streams, costMax), shedding: p.shedding}
	default:
		p.best.deficit, p.streams = min(p.best.deficit, now.deficit), firstStreams
	}
	excess := now.own - now.share
	p.shedding = clearlyAbove(now.own, now.share) || p.shedding && excess > now.share/endDivisor
	if !p.shedding {
		p.streams = firstStreams
	}
	if !p.shedding || p.futile() {
		return nil
	}
	return &Quota{streams: p.streams, excess: excess}
}

// moved records the streams that a round has ended.
func (p *policy) moved(streams int) {
	if streams > 0 {
		p.unhelpful.rounds++
		p.unhelpful.streams += streams
	}
}

func (p *policy) futile() bool {
	return p.unhelpful.rounds >= futileRounds && p.unhelpful.streams >= futileStreams
}
