package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
)

func (w *world) run(ticks int) {
	for range ticks {
		w.tick()
	}
}

func (w *world) followers(lead *machine) []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m == lead })
}

// The followers notice in any order, and one of them may lack the last entry.
func TestDeadLeaderIsReplacedInOneTerm(t *testing.T) {
	for seed := range uint64(24) {
		w := newWorld(t, seed, 3+2*int(seed%2))
		w.listed()
		lead := w.waitLeader()
		term, rest, ticksMax := lead.term(), w.followers(lead), 1
		w.cut = func(_, to uint64) bool { return to == seed%6 }
		if err := lead.node.Offer([]byte("last")); err != nil {
			t.Fatal(err)
		}
		w.settle()
		lead.crash()
		if w.cut = nil; seed >= 12 {
			w.delay, ticksMax = func() int { return 1 }, electionTicks+2
		}
		for _, i := range w.rng.Perm(len(rest)) {
			rest[i].node.PeerDown(lead.id)
			w.settle()
		}
		w.until("a new leader", ticksMax, func() bool { return w.leader() != nil })
		if got := w.leader().term(); got != term+1 {
			t.Errorf("seed %d: the term went from %d to %d", seed, term, got)
		}
	}
}

// The leader fails just before a shared tick, and the follower's own phase comes just after that tick.
func TestSecondCandidateWaitsForAWholeTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3)
		lead := w.waitLeader()
		second := w.followers(lead)[1]
		next, stop := second.node.RealTicker(time.Millisecond)
		defer stop()
		next()
		next()
		time.Sleep(worldTick - time.Millisecond)
		failed := time.Now()
		second.node.PeerDown(lead.id)
		isPreVote := func(p packet) bool {
			return slices.ContainsFunc(p.messages, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgPreVote })
		}
		for i := 0; i < electionTicks && !slices.ContainsFunc(w.packets, isPreVote); i++ {
			next()
		}
		if waited := time.Since(failed); waited < worldTick || waited > 2*worldTick {
			t.Errorf("the follower campaigned after %v", waited)
		}
	})
}

func TestBrokenLinksCauseNoElection(t *testing.T) {
	for name, all := range map[string]bool{"one link flaps": false, "a proxy between all members restarts": true} {
		w := newWorld(t, 1, 3)
		lead := w.waitLeader()
		term, first := lead.term(), w.followers(lead)[0]
		broken := func(a, b uint64) bool { return a != b && (all || a+b == lead.id+first.id) }
		for i := range 20 {
			w.cut = broken
			for _, a := range w.machines {
				for _, b := range w.machines {
					if broken(a.id, b.id) {
						a.node.PeerDown(b.id)
					}
				}
			}
			w.run(i % 5)
			w.cut = func(a, b uint64) bool { return broken(a, b) && (a == lead.id || b == lead.id) } // the leader's links return last
			w.run(2)
			w.cut = nil
			w.run(3)
		}
		if w.waitLeader().term() != term {
			t.Errorf("%s: the term has changed", name)
		}
	}
}

func TestLeaderThatHearsNobodyReleasesItsFollowers(t *testing.T) {
	for phase := range electionTicks {
		w := newWorld(t, 1, 3)
		lead := w.waitLeader()
		w.run(phase)
		w.cut = func(_, to uint64) bool { return to == lead.id }
		w.until("a new leader", electionTicks+3, func() bool {
			return slices.ContainsFunc(w.followers(lead), func(m *machine) bool { return m.node.Leadership() != nil })
		})
	}
}

func TestLeaderDoesNotYieldToASlowDisk(t *testing.T) {
	w := newWorld(t, 1, 3, func(c *node.Config) { c.DiskStallMax = 250 * time.Millisecond })
	lead := w.waitLeader()
	for range 10 {
		for _, m := range w.machines {
			m.stalled = true
			m.node.Stall()
		}
		if err := lead.node.Offer([]byte("slow")); err != nil {
			t.Fatal(err)
		}
		for _, m := range append(w.followers(lead), lead) {
			w.run(2)
			m.stalled = false
			m.node.Unstall()
		}
		w.tick()
	}
	if w.leader() != lead {
		t.Error("the leader has changed")
	}
	if lead.node.SlowestWrite() == 0 {
		t.Error("the leader reports no slow write")
	}
}

func TestLeadershipMovesToTheHighestHealthyPriority(t *testing.T) {
	w := newWorld(t, 1, 3, func(c *node.Config) { c.LeaderPriority = uint32(c.ID.Member) })
	w.find(3).store.gone = true
	w.until("member 2 leads", 6*electionTicks, func() bool { return w.leader() == w.find(2) })
	w.find(3).store.gone = false
	w.until("member 3 leads", 6*electionTicks, func() bool { return w.leader() == w.find(3) })
	term := w.leader().term()
	if w.run(40 * electionTicks); w.waitLeader().term() != term {
		t.Error("the leadership has moved again")
	}
}

// A second term follows only if the successor cannot write its vote within an election timeout.
func TestTermsOfAnOrderlyStop(t *testing.T) {
	for stall, single := range map[int]bool{electionTicks - 2: true, 3 * electionTicks: false} {
		w := newWorld(t, 1, 3)
		w.listed()
		lead := w.waitLeader()
		term, next := lead.term(), w.followers(lead)[0]
		next.stalled = true
		lead.node.HandOver()
		for range stall {
			if w.tick(); lead.up() && lead.node.Done() {
				lead.crash()
			}
		}
		next.stalled = false
		w.settle()
		if got := w.waitLeader().term(); (got == term+1) != single {
			t.Errorf("with a stall of %d ticks, the term went from %d to %d", stall, term, got)
		}
	}
}

func TestFlappingLeaderLinksCauseOneElection(t *testing.T) {
	w := newWorld(t, 1, 3)
	term := w.waitLeader().term()
	for range 10 {
		lead := w.waitLeader()
		w.cut = func(a, b uint64) bool { return a == lead.id || b == lead.id }
		for _, m := range w.followers(lead) {
			m.node.PeerDown(lead.id)
			lead.node.PeerDown(m.id)
		}
		w.run(3)
		w.cut = nil
		w.greetAll()
		w.run(2 * electionTicks)
	}
	if got := w.waitLeader().term(); got > term+1 {
		t.Errorf("the term went from %d to %d", term, got)
	}
}

// The followers find the leader's report of its isolation when they resume, although it hears them again.
func TestPausedFollowersKeepALeaderThatStillLeads(t *testing.T) {
	kept := 0
	for phase := range electionTicks {
		w := newWorld(t, 1, 3)
		lead := w.waitLeader()
		w.run(phase)
		for _, m := range w.followers(lead) {
			m.paused = true
		}
		if w.run(electionTicks + 2); lead.node.Leadership() == nil {
			continue // Raft's quorum check has ended the leadership
		}
		for _, m := range w.machines {
			m.paused = false
		}
		w.settle()
		w.run(electionTicks)
		if kept++; w.leader() != lead {
			t.Errorf("phase %d: the leader has changed", phase)
		}
	}
	if kept == 0 {
		t.Error("the leader never outlasted the pause")
	}
}

// laggingWorld returns a cluster in which one follower lacks the last entry, because it is cut off from the leader.
func laggingWorld(t *testing.T, seed uint64, members int) (w *world, lead, behind *machine) {
	t.Helper()
	w = newWorld(t, seed, members)
	lead = w.waitLeader()
	w.run(electionTicks)
	behind = w.followers(lead)[0]
	w.cut = func(from, to uint64) bool {
		return from == lead.id && to == behind.id || from == behind.id && to == lead.id
	}
	if err := lead.node.Offer([]byte("last")); err != nil {
		t.Fatal(err)
	}
	w.settle()
	return w, lead, behind
}

func TestSilentLeaderIsReplacedAtTheFirstTimeoutBesideALaggingMember(t *testing.T) {
	for seed := range uint64(40) {
		w, lead, _ := laggingWorld(t, seed, 3+2*int(seed%2))
		term := lead.term()
		lead.crash()
		var first uint64
		w.forge = func(p packet) []packet {
			if first == 0 && slices.ContainsFunc(p.messages, isPreVote) {
				first = p.from
			}
			return []packet{p}
		}
		w.until("a member campaigns", 2*electionTicks, func() bool { return first != 0 })
		if next := w.leader(); next == nil || next.term() != term+1 {
			t.Errorf("seed %d: the timeout of member %d has not led to a leader of the next term", seed, first)
		}
	}
}

func TestMemberThatIsCutOffAndBehindCausesNoElection(t *testing.T) {
	w, lead, behind := laggingWorld(t, 1, 3)
	term := lead.term()
	w.forge = func(p packet) []packet {
		if p.from != behind.id && slices.ContainsFunc(p.messages, isPreVote) {
			t.Errorf("member %d hears its leader, but campaigns", p.from)
		}
		return []packet{p}
	}
	w.run(5 * electionTicks)
	if lead.term() != term {
		t.Error("the term has changed")
	}
}

func isPreVote(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgPreVote }
