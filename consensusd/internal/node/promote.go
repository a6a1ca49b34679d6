package node

import (
	"fmt"
	"maps"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// promoteLagMax is how many entries a member may be behind to become a voter.
// It is absolute: a share of the log would be hours of work in an old cluster.
const promoteLagMax = 1000

// Why a member that is to become a voter is not one yet, as the metric has it. The
// status has it in words; see waitWords.
const (
	waitNotStarted   = "not_started"
	waitUnreachable  = "unreachable"
	waitLogBehind    = "log_behind"
	waitStoreMissing = "store_missing"
	waitStoreBehind  = "store_behind"
	waitQuorum       = "quorum"
	waitCooldown     = "cooldown" // the quorum has changed within an election timeout
	waitReady        = "ready"    // nothing is missing, but has to stay so for a while
)

var waitWords = map[string]string{
	waitNotStarted:   "the member has not started",
	waitUnreachable:  "the member is unreachable",
	waitLogBehind:    "the member's log is catching up",
	waitStoreMissing: "the member's store is not connected",
	waitStoreBehind:  "the member's store is catching up",
	waitQuorum:       "too many voters are down",
	waitCooldown:     "", // nothing is missing
	waitReady:        "",
}

// candidacy is how a member that is to become a voter by itself is doing.
type candidacy struct {
	ticks int    // it has lacked nothing
	waits string // as last logged
}

// maybePromote makes voters of pending voters, and of learners that were added
// for it, once they have been ready for an election timeout: one at a time, and
// as long after the last change. It is called each tick.
func (n *Node) maybePromote() {
	if !n.leads() {
		clear(n.candidacies)
		n.setWaits(nil)
		n.measureWaits(nil)
		return
	}
	n.sinceChange++
	all, reasons := make(map[uint64]string), make(map[string]int)
	for _, m := range n.state.Members {
		if !m.Learner {
			delete(n.candidacies, m.Id)
			if m.Id != n.cfg.ID.Member && !n.heardWithin(m.Id, n.cfg.ElectionTicks) {
				all[m.Id] = n.because("the leader cannot reach the member", m)
			}
			continue
		}
		reason := n.behind(m)
		if m.PendingVoter || m.AutoPromote {
			reason = n.stand(m, reason)
			reasons[reason]++
		}
		all[m.Id] = n.explain(m, reason)
	}
	n.setWaits(all)
	n.measureWaits(reasons)
}

// stand lets a member that is to become a voter wait, or become one. It returns what
// for, given what the member itself lacks.
func (n *Node) stand(m *consensuspb.Member, lacks string) (reason string) {
	if lacks == "" && n.activeVoters()+1 < quorum(len(n.conf.GetVoters())+1) {
		lacks = waitQuorum
	}
	c := n.candidacies[m.Id]
	if c == nil {
		c = &candidacy{}
		n.candidacies[m.Id] = c
	}
	if waits := n.explain(m, lacks); waits != c.waits {
		n.deps.Log.Info("member is waiting for promotion to voter", "peer", fmt.Sprintf("%x", m.Id), "name", m.Name, "waits", waits)
		c.waits = waits
	}
	if lacks != "" {
		c.ticks = 0
		return lacks
	}
	c.ticks++
	if n.sinceChange < n.cfg.ElectionTicks {
		return waitCooldown
	}
	if c.ticks >= n.cfg.ElectionTicks && len(n.changes) == 0 {
		n.promoteByItself(m.Id)
	}
	return waitReady
}

// measureWaits says how many wait for each reason.
func (n *Node) measureWaits(reasons map[string]int) {
	if maps.Equal(reasons, n.reasons) {
		return
	}
	n.reasons = reasons
	for reason := range waitWords {
		n.deps.Metrics.Candidates.WithLabelValues(reason).Set(float64(reasons[reason]))
	}
}

func (n *Node) setWaits(all map[uint64]string) {
	if !maps.Equal(all, n.waits) {
		n.waits = all
		n.updateView()
	}
}

func (n *Node) promoteByItself(id uint64) {
	n.queueChange(&change{done: make(chan changed, 1), plan: func() (*raftpb.ConfChange, error) {
		m := n.state.Members.Find(id)
		if m == nil || !m.Learner || n.behind(m) != "" {
			return nil, nil
		}
		n.deps.Log.Info("promoting member to voter", "peer", fmt.Sprintf("%x", id), "name", m.Name)
		return n.promote(m)
	}})
}

// behind returns why a learner cannot be promoted, or "" if it is ready.
func (n *Node) behind(m *consensuspb.Member) string {
	if m.Log == 0 {
		return waitNotStarted
	}
	report := n.cluster.reports[m.Id]
	if report == nil || !n.active(m.Id, handoverFresh) {
		return waitUnreachable
	}
	pr := n.raw.Status().Progress[m.Id]
	switch {
	case pr.State != tracker.StateReplicate || pr.Match+promoteLagMax < n.delivered || pr.Match == 0:
		return waitLogBehind
	case !report.StoreAttached:
		return waitStoreMissing
	case report.Applied+promoteLagMax < n.delivered:
		return waitStoreBehind
	}
	return ""
}

// explain puts a reason in words.
func (n *Node) explain(m *consensuspb.Member, reason string) string {
	words := waitWords[reason]
	if reason == waitNotStarted || reason == waitUnreachable {
		return n.because(words, m)
	}
	return words
}

// because says also why a member cannot be reached, such as nobody at its address or
// a member of another cluster.
func (n *Node) because(what string, m *consensuspb.Member) string {
	if why := n.deps.Sender.Trouble(m.Id); why != "" {
		return what + ": " + why
	}
	return what
}
