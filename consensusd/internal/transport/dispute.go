package transport

import (
	"errors"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// disputesMax limits the disputes that wait. Further ones are dropped, because the next refused stream repeats them.
// The cluster simulation lowers it.
var disputesMax = 16

// Dispute is a stream that one of its ends has refused because of the other end's log.
type Dispute struct {
	Peer *consensuspb.Member
	// Conflict is true if the two logs have the same history ID but different committed entries.
	Conflict bool
}

// Disputes returns the channel on which refused streams are reported.
func (t *Transport) Disputes() <-chan Dispute { return t.disputes }

// dispute reports a stream that has ended with err, if err shows that the logs differ. peer is nil if it is unknown.
func (t *Transport) dispute(peer *consensuspb.Member, err error) {
	conflict := errors.Is(err, errs.ErrLogConflict)
	if peer == nil || !conflict && !errors.Is(err, errs.ErrOtherHistory) && !wrongServer(err) {
		return
	}
	select {
	case t.disputes <- Dispute{Peer: peer, Conflict: conflict}:
	default:
	}
}
