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
	// others has the loads of the other gateways, and connections is the number of their client connections.
	others      []int64
	connections int64
}

// deficit is the load that the other gateways lack to have a share each. A move has helped if it has lowered the deficit. A
// lower load of this gateway would prove less: its clients may have left, or the gateways could pass streams around while
// one of them gets none.
func (s standing) deficit(share int64) (sum int64) {
	for _, load := range s.others {
		sum += max(0, share-load)
	}
	return sum
}

// policy decides how much of one kind of load a gateway sheds. The zero value has no history.
type policy struct {
	shedding bool
	// target is the share at which the shedding began, and deficit is the lowest one for that share since then.
	target, deficit int64
	// streams is the limit of the last round.
	streams int
	// unhelpful counts what has moved since the deficit last fell.
	unhelpful struct{ rounds, streams int }
	// seen has the highest values at which the policy has shed. Only a clear rise ends its futility, so a fluctuation does not.
	seen struct{ share, connections int64 }
}

func clearlyAbove(n, base int64) bool { return n > base+base/beginDivisor+slack }

// decide returns the quota of this round, or nil if nothing is to move.
func (p *policy) decide(now standing) *Quota {
	if p.futile() && !clearlyAbove(now.share, p.seen.share) && !clearlyAbove(now.connections, p.seen.connections) {
		return nil
	}
	excess := now.own - now.share
	switch deficit := now.deficit(p.target); {
	case p.futile():
		*p = policy{seen: p.seen}
	case p.shedding && deficit < p.deficit:
		p.deficit, p.streams = deficit, min(2*p.streams, costMax)
		p.unhelpful.rounds, p.unhelpful.streams = 0, 0
	default:
		p.streams = firstStreams
	}
	if !p.shedding {
		p.target, p.deficit, p.streams = now.share, now.deficit(now.share), firstStreams
	}
	p.shedding = clearlyAbove(now.own, now.share) || p.shedding && excess > now.share/endDivisor
	if !p.shedding {
		return nil
	}
	p.seen.share, p.seen.connections = max(p.seen.share, now.share), max(p.seen.connections, now.connections)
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
