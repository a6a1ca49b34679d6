package consensusd

import (
	"context"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// mayRejoin reports whether the member may join even if an operator has removed it.
func (c *Consensusd) mayRejoin() bool {
	if c.cfg.RejoinToken == "" || len(c.members) < 2 || c.wasMember.Load() {
		return false
	}
	saved, err := c.dir().ReadToken()
	if err != nil {
		c.deps.Log.Warn("reading the saved rejoin token failed; this member stays out if it was removed", "err", err)
	}
	return err == nil && saved != c.cfg.RejoinToken
}

// recordToken saves the rejoin token once a leader treats the instance as a member. The log alone does not prove
// the membership, because the member may have been removed while it was down.
func (in *instance) recordToken(ctx context.Context) {
	for !in.wasMember.Load() && !in.hasLeader() {
		if clock.Sleep(ctx, in.cfg.HeartbeatInterval) != nil {
			return
		}
	}
	in.wasMember.Store(true)
	for pauses := clock.NewBackoff(directoryCheckInterval, waitLogInterval); ; {
		err := in.dir.WriteToken(in.cfg.RejoinToken)
		if err == nil {
			return
		}
		in.log.Warn("saving the rejoin token failed; trying again", "err", err)
		if pauses.Wait(ctx) != nil {
			return
		}
	}
}

// hasLeader reports whether the member knows a leader, or waits for its store after a leader has sent it a snapshot.
func (in *instance) hasLeader() bool {
	st, err := in.status()
	return err == nil && (st.Leader != 0 || st.First > st.Last+1) && membership.List(st.Members).Find(st.MemberId) != nil
}
