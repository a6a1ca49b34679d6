package node_test

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// standbyWorld returns a cluster whose stores are all on standby. The leader has just ranked its followers: the entries go
// to those in prompt at once, and are held back for those in held.
func standbyWorld(t *testing.T, seed uint64, members int) (w *world, lead *machine, prompt, held []*machine) {
	t.Helper()
	w = newWorld(t, seed, members)
	for _, m := range w.machines {
		m.store.standby = true
	}
	lead = w.waitLeader()
	for range electionTicks {
		w.tick()
	}
	lead.commit(t, 10)
	lead.commit(t, 10)
	for _, m := range w.machines {
		switch {
		case m == lead:
		case m.lastIndex() == lead.lastIndex():
			prompt = append(prompt, m)
		default:
			held = append(held, m)
		}
	}
	if len(prompt) != members/2 {
		t.Fatalf("%v of %d members got the entry at once, and %v did not", ids(prompt), members, ids(held))
	}
	return w, lead, prompt, held
}

// commit proposes an entry, and fails unless it is committed without a timer.
func (m *machine) commit(t *testing.T, bytes int) {
	t.Helper()
	m.propose(t, bytes)
	if m.node.Commit() != m.lastIndex() {
		t.Fatalf("entry %d is not committed", m.lastIndex())
	}
}

func (m *machine) propose(t *testing.T, bytes int) {
	t.Helper()
	if err := m.node.Offer(make([]byte, bytes)); err != nil {
		t.Fatal(err)
	}
	m.world.settle()
}

func (m *machine) lastIndex() uint64 {
	last, err := m.log.LastIndex()
	if err != nil {
		m.world.t.Fatal(err)
	}
	return last
}

func TestHeldAppendsAreReleased(t *testing.T) {
	for name, release := range map[string]func(lead, prompt, held *machine){
		"by the timer":             func(lead, _, _ *machine) { lead.node.HoldEnded() },
		"by a read":                func(_, _, held *machine) { held.node.AskRead() },
		"by the loss of a voter":   func(lead, prompt, _ *machine) { lead.node.Lost(prompt.id) },
		"by a stopping leader":     func(lead, _, _ *machine) { lead.node.HandOver() },
		"by a leadership transfer": func(lead, _, held *machine) { _ = lead.node.Move(held.id) },
	} {
		for _, members := range []int{3, 5} {
			w, lead, prompt, held := standbyWorld(t, 1, members)
			want := lead.node.Commit()
			if slices.ContainsFunc(slices.Concat(prompt, held), func(m *machine) bool { return m.node.Commit() == want }) {
				t.Fatalf("%d members: the commit index was sent at once", members)
			}
			release(lead, prompt[0], held[0])
			w.settle()
			if got := held[0].node.Commit(); got < want {
				t.Errorf("%s, %d members: the held member has committed %d of %d", name, members, got, want)
			}
		}
	}
}

func TestHeldEntriesAreLimitedInBytes(t *testing.T) {
	w, lead, _, held := standbyWorld(t, 1, 3)
	w.forge = func(p packet) []packet {
		if slices.ContainsFunc(p.messages, (*raftpb.Message).GetReject) {
			t.Error("an append has overtaken the held ones")
		}
		return []packet{p}
	}
	for range 20 {
		lead.commit(t, 100<<10)
		if behind := lead.lastIndex() - held[0].lastIndex(); behind > 3 {
			t.Fatalf("%d entries of 100 KiB are held back", behind)
		}
	}
}

func TestHeldMemberReplacesAStalledOne(t *testing.T) {
	w, lead, prompt, _ := standbyWorld(t, 1, 3)
	prompt[0].stalled = true
	lead.propose(t, 10)
	if lead.node.Commit() == lead.lastIndex() {
		t.Fatal("an entry was committed without the sync of a quorum")
	}
	lead.node.HoldEnded()
	w.settle()
	for range 3 {
		lead.commit(t, 10)
	}
}

func TestEachTickRanksTheFollowersAgain(t *testing.T) {
	w, lead, _, held := standbyWorld(t, 1, 3)
	w.tick()
	lead.commit(t, 10)
	if held[0].lastIndex() != lead.lastIndex() {
		t.Error("the held member had no chance to be the quickest")
	}
}

func TestMemberThatReadsIsNotHeldBack(t *testing.T) {
	w, lead, _, held := standbyWorld(t, 1, 3)
	held[0].node.AskRead()
	w.settle()
	for range 3 {
		lead.commit(t, 10)
		if held[0].node.Commit() != lead.node.Commit() {
			t.Fatal("the leader has relied on a report from before the read")
		}
	}
}

func TestFailoverNeedsNoTickWhileEntriesAreHeld(t *testing.T) {
	for _, members := range []int{3, 5} {
		w, lead, prompt, held := standbyWorld(t, 1, members)
		committed := lead.node.Commit()
		lead.crash()
		for _, m := range slices.Concat(prompt, held) {
			m.node.PeerDown(lead.id)
		}
		w.settle()
		if next := w.leader(); next == nil || next.node.Commit() <= committed {
			t.Errorf("%d members: no leader has committed an entry before the next tick", members)
		}
	}
}

// The first election timeout must suffice, also if it is that of a member whose log is too short to win.
func TestSilentLeaderIsReplacedAtTheFirstTimeoutWhileEntriesAreHeld(t *testing.T) {
	for seed := range uint64(40) {
		w, lead, _, _ := standbyWorld(t, seed, 3+2*int(seed%2))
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
	w, lead, _, held := standbyWorld(t, 1, 3)
	term := lead.term()
	w.cut = func(a, b uint64) bool { return a+b == lead.id+held[0].id }
	w.forge = func(p packet) []packet {
		if p.from != held[0].id && slices.ContainsFunc(p.messages, isPreVote) {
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
