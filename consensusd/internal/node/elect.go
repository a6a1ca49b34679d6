package node

import (
	"slices"
	"time"
)

// electionMax is how long a running election may take before an early campaign interrupts it.
const electionMax = time.Second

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
	term  uint64 // at the previous tick
	over  bool   // a leader was known
}

// maybeCampaign starts the first election early. It is called each tick.
//
// A member normally waits for a whole election timeout after its start. It campaigns earlier only if every voter
// has reported that it knows no leader, so no leader can be disturbed. A new term shows that an election is
// running, which then gets electionMax to finish.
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
	if e.term != 0 && e.term != n.term {
		e.ticks = -int(electionMax / n.cfg.Tick)
	}
	e.term = n.term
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
