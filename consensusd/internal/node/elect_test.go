package node_test

import (
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
)

func TestFirstElectionNeedsNoTimeout(t *testing.T) {
	for _, members := range []int{1, 2, 3, 5} {
		w := newWorld(t, 1, members)
		if took := w.until("a leader", electionTicks-1, func() bool { return w.leader() != nil }); took >= electionTicks {
			t.Errorf("%d members took %d ticks", members, took)
		}
		for _, m := range w.machines {
			m.crash()
		}
		for _, m := range w.machines {
			m.start(nil)
		}
		w.until("a leader after the restart of all", electionTicks-1, func() bool { return w.leader() != nil })
	}
}

// Whoever has known a leader, if only for a moment, has the first election behind it: it
// does not compete with the one that leadership is handed to.
func TestFirstElectionEndsWithItsLeader(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.until("a leader", electionTicks, func() bool { return w.leader() != nil })
	lead := w.leader()
	term, next, sent, now := lead.term(), w.machines[(lead.id+1)%3], 0, w.now
	// It asks two for their votes, and is not heard for half an election timeout.
	w.cut = func(from, _ uint64) bool {
		if from == next.id {
			sent++
		}
		return from == next.id && sent > 2 && w.now < now+electionTicks/2
	}
	if err := lead.node.Move(next.id); err != nil {
		t.Fatal(err)
	}
	w.settle()
	w.until("another leader", 3*electionTicks, func() bool { return w.leader() != nil && w.leader() != lead })
	if now := w.leader(); now != next || now.term() != term+1 {
		t.Errorf("member %d leads in term %d; member %d was to follow the leader of term %d", now.id, now.term(), next.id, term)
	}
}

// Nobody who was away deposes a leader that a quorum hears, whatever they were
// away for.
func TestReturningMemberDisturbsNobody(t *testing.T) {
	for name, away := range map[string]func(w *world, m *machine) (back func()){
		"restarted": func(_ *world, m *machine) func() {
			m.crash()
			return func() { m.start(nil) }
		},
		"paused": func(_ *world, m *machine) func() {
			m.paused = true
			return func() { m.paused = false }
		},
		"cut off": func(w *world, m *machine) func() {
			w.cut = func(from, to uint64) bool { return from == m.id || to == m.id }
			return func() { w.cut = nil }
		},
		"heard by nobody": func(w *world, m *machine) func() {
			w.cut = func(from, _ uint64) bool { return from == m.id }
			return func() { w.cut = nil }
		},
		"deaf": func(w *world, m *machine) func() {
			w.cut = func(_, to uint64) bool { return to == m.id }
			return func() { w.cut = nil }
		},
	} {
		for seed := range uint64(20) {
			w := newWorld(t, seed, 3)
			lead := w.waitLeader()
			term := lead.term()
			m := w.machines[(lead.id+seed)%3]
			if m == lead {
				m = w.machines[lead.id%3]
			}
			back := away(w, m)
			for range 5*electionTicks + int(seed) {
				w.tick()
				if lead.node.Leadership() == nil {
					t.Fatalf("%s, seed %d: the leader lost its term while the member was away", name, seed)
				}
			}
			if err := lead.node.Offer([]byte("x")); err != nil {
				t.Fatal(err)
			}
			back()
			for range 3 * electionTicks {
				w.tick()
			}
			if now := w.leader(); now != lead || lead.term() != term {
				t.Errorf("%s, seed %d: term %d became %d", name, seed, term, lead.term())
			}
		}
	}
}

// Two members that restart beside a leader have met each other before they
// hear it.
func TestRestartedQuorumKeepsTheLeader(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead := w.waitLeader()
	term := lead.term()
	w.cut = func(from, _ uint64) bool { return from == lead.id }
	for _, m := range w.machines {
		if m != lead {
			m.crash()
			m.start(nil)
		}
	}
	for range 5 { // before the leader misses its quorum
		w.tick()
	}
	w.cut = nil
	for range 3 * electionTicks {
		w.tick()
	}
	if w.leader() != lead || lead.term() != term {
		t.Errorf("the leader of term %d was deposed in term %d", term, lead.term())
	}
}

// A candidate that could lose its term in a crash must not win that term, whatever started its campaign.
func TestCandidateWaitsForItsDisk(t *testing.T) {
	for name, campaign := range map[string]func(w *world, lead, candidate *machine){
		"election timeout": func(w *world, lead, candidate *machine) {
			for _, m := range w.machines {
				if m != candidate {
					m.crash()
					m.start(nil)
				}
			}
			for term := lead.term(); candidate.term() == term; w.settle() {
				candidate.node.Tick()
			}
		},
		"leadership transfer": func(w *world, lead, candidate *machine) {
			if err := lead.node.Move(candidate.id); err != nil {
				w.t.Fatal(err)
			}
			w.settle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, 3)
			w.listed()
			lead := w.waitLeader()
			term, candidate := lead.term(), w.machines[lead.id%3]
			candidate.stalled = true
			campaign(w, lead, candidate)
			if candidate.term() != term+1 {
				t.Fatalf("the candidate is in term %d, want %d", candidate.term(), term+1)
			}
			if candidate.node.Elected() != 0 || lead.term() != term {
				t.Fatalf("the candidate requested votes for term %d before that term was on its disk", term+1)
			}
			candidate.stalled = false
			w.settle()
			if got := candidate.node.Elected(); got != term+1 {
				t.Errorf("after its write the candidate leads term %d, want %d", got, term+1)
			}
		})
	}
}

func TestSingleVoterWaitsForItsDisk(t *testing.T) {
	w := newWorld(t, 1, 1)
	m := w.waitLeader()
	term := m.term()
	m.crash()
	m.start(nil)
	for m.node.Tick(); m.term() == term; { // the pre-vote passes through the appender too
		if wrote, err := m.node.Write(); err != nil || !wrote {
			t.Fatalf("the member does not campaign: %v", err)
		}
	}
	m.stalled = true
	for range electionTicks / 2 {
		w.tick()
	}
	if m.term() != term+1 || m.node.Elected() != 0 {
		t.Fatalf("with a stalled disk the member is in term %d and leads term %d, want a candidate of term %d", m.term(), m.node.Elected(), term+1)
	}
	m.stalled = false
	w.waitLeader()
}

func TestStalledDiskHandsOver(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead := w.waitLeader()
	lead.stalled = true
	lead.node.Stall()
	if err := lead.node.Offer([]byte("kept")); err != nil {
		t.Fatal(err)
	}
	w.until("another leader", 4*electionTicks, func() bool {
		for _, m := range w.machines {
			if m != lead && m.node.Leadership() != nil {
				return true
			}
		}
		return false
	})
	for _, m := range w.machines {
		if m != lead && !m.store.has("kept") {
			t.Errorf("member %d lacks what was proposed", m.id)
		}
	}
}

func TestLeaderWithoutItsStoreHandsOver(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead := w.waitLeader()
	lead.store.gone = true
	w.until("another leader", 10*electionTicks, func() bool { return w.leader() != nil && w.leader() != lead })
	for _, m := range w.machines {
		m.store.gone = true
	}
	next := w.leader()
	for range 10 * electionTicks {
		w.tick()
	}
	if w.leader() != next {
		t.Error("without any store leadership moved on")
	}
}

// When every disk stands still an election mends nothing.
func TestAllDisksStalledKeepTheLeader(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead := w.waitLeader()
	for _, m := range w.machines {
		m.stalled = true
		m.node.Stall()
	}
	if err := lead.node.Offer([]byte("late")); err != nil {
		t.Fatal(err)
	}
	for range 5 * electionTicks {
		w.tick()
	}
	if lead.node.Leadership() == nil {
		t.Error("leadership was given away")
	}
}

func TestOrderlyEndHandsOver(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead := w.waitLeader()
	term := lead.term()
	lead.node.HandOver()
	if took := w.until("the end", electionTicks, lead.node.Done); took > 3 {
		t.Errorf("took %d ticks", took)
	}
	lead.crash()
	if now := w.waitLeader(); now == lead || now.term() != term+1 {
		t.Errorf("term %d after %d", now.term(), term)
	}
}

var _ node.Sender = (*machine)(nil)
var _ node.Hub = (*worldStore)(nil)

// A candidate with a slow disk must not be overtaken by the next early campaign.
func TestFirstElectionIsNotInterrupted(t *testing.T) {
	for seed := range uint64(10) {
		w := newWorld(t, seed, 3, func(c *node.Config) { c.Tick, c.ElectionTicks = worldTick/10, 10*electionTicks })
		w.until("a leader", 50*electionTicks, func() bool {
			for _, m := range w.machines {
				m.stalled = (w.now+int(m.id+seed))%8 != 0
			}
			return w.leader() != nil
		})
		if term := w.leader().term(); int(term) > 2+w.now/(10*electionTicks) { // a split vote costs an election timeout
			t.Errorf("seed %d: the first leader has the term %d", seed, term)
		}
	}
}
