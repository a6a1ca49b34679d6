package node

import "slices"

// Pauses of the first election, in ticks.
const (
	// electAfter is how long a member that has met all voters listens for a leader.
	electAfter = 2
	// electApart lets the member before win before the next one tries.
	electApart = 2
	// electTriesMax bounds how often the pauses double, for members that are so
	// slow that they voted for themselves all the same.
	electTriesMax = 8
)

// firstElection shortens the wait for the first leader after a start.
type firstElection struct {
	ticks int // since all voters have met, none knowing a leader, or the last try
	tries int
	over  bool // a leader was known
}

// maybeCampaign starts the first election early. It is called each tick.
//
// A member that starts has its whole election timeout before it, whatever its
// length. It is spared the wait only when every voter has greeted it and said
// that it knows no leader: then there is none to disturb. (etcd advances the
// timeout once two peers are connected, whatever these know, and so never in a
// cluster of two.) Pre-vote comes on top: a term is spent only when a quorum has
// promised its votes.
func (n *Node) maybeCampaign() {
	e := &n.election
	voters := n.conf.GetVoters()
	if e.over || n.delivered < n.commit || len(voters) < 2 || !slices.Contains(voters, n.cfg.ID.Member) {
		return
	}
	rank := 0
	for _, v := range voters {
		if v == n.cfg.ID.Member {
			continue
		}
		if r := n.cluster.reports[v]; r == nil || r.Leader != 0 {
			return
		}
		if v < n.cfg.ID.Member {
			rank++
		}
	}
	e.ticks++
	if e.ticks < (electAfter+electApart*rank)<<min(e.tries, electTriesMax) {
		return
	}
	e.ticks = 0
	e.tries++
	n.campaign()
}

// maybeCampaignAlone makes a lone voter the leader at once: there is nobody to
// listen for. It is called after each event.
func (n *Node) maybeCampaignAlone() {
	e, voters := &n.election, n.conf.GetVoters()
	if e.over || len(voters) != 1 || voters[0] != n.cfg.ID.Member || n.delivered < n.commit {
		return
	}
	e.over = true
	n.campaign()
	n.ready()
}

func (n *Node) campaign() {
	if err := n.raw.Campaign(); err != nil {
		n.deps.Log.Debug("starting an election failed", "term", n.term, "err", err)
	}
}
