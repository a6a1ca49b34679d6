package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// findRivals marks the endpoints that have a second quorum within one history, as after the rollback of a disk.
//
// It relies on two properties of one Raft cluster, and on no clock. A term has one leader. And once a term has a leader, no
// quorum is in an earlier term. An earlier term therefore counts only in a response that was requested after the later term
// had been seen, so an election between two responses proves nothing.
func (s survey) findRivals(ctx context.Context) {
	var newest *surveyed
	for _, e := range s {
		e.rival = ""
		if e.hasQuorum() && (newest == nil || e.cluster.Term > newest.cluster.Term) {
			newest = e
		}
	}
	competes := func(e *surveyed) bool { return e.hasQuorum() && sameHistory(e.cluster, newest.cluster) }
	earlier := slices.DeleteFunc(slices.Clone(s), func(e *surveyed) bool { return !competes(e) || e.cluster.Term == newest.cluster.Term })
	earlier.askAll(ctx)
	for _, e := range s {
		if !competes(e) {
			continue
		}
		a, b := e.cluster, newest.cluster
		otherLeader := diagnosis.Leader(a).Id != diagnosis.Leader(b).Id || (a.Leadership != b.Leadership && min(a.Leadership, b.Leadership) != 0)
		if a.Term < b.Term || (a.Term == b.Term && otherLeader) {
			e.rival = fmt.Sprintf("has a quorum of its own (%s), and %s has another (%s), so their clients see different data",
				describeQuorum(a), newest.endpoint, describeQuorum(b))
		}
	}
}

// hasQuorum reports whether the endpoint serves linearizable reads, and a majority of its voters is in the term of its leader.
func (e *surveyed) hasQuorum() bool {
	if e.cluster == nil || reachOf(e.cluster) != reachesData || diagnosis.Leader(e.cluster) == nil {
		return false
	}
	lead := 0
	for _, m := range e.cluster.Members {
		if diagnosis.IsVoter(m) && m.Term == e.cluster.Term {
			lead++
		} else if diagnosis.IsVoter(m) {
			lead--
		}
	}
	return lead > 0
}

func describeQuorum(c *gatewaypb.Cluster) string {
	names := convertEach(c.Members, (*gatewaypb.Member).GetName)
	slices.Sort(names)
	return fmt.Sprintf("leader %s, term %d, members %s", diagnosis.Leader(c).Name, c.Term, strings.Join(names, " "))
}
