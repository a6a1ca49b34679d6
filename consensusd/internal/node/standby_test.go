package node_test

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// standbyWorld returns a cluster whose stores are all on standby. The leader has just ranked its followers: the entries go
// to those in prompt at once, and are held back for those in held.
func standbyWorld(t *testing.T, members int) (w *world, lead *machine, prompt, held []*machine) {
	t.Helper()
	w = newWorld(t, 1, members)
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
			w, lead, prompt, held := standbyWorld(t, members)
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
	w, lead, _, held := standbyWorld(t, 3)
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
	w, lead, prompt, _ := standbyWorld(t, 3)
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
	w, lead, _, held := standbyWorld(t, 3)
	w.tick()
	lead.commit(t, 10)
	if held[0].lastIndex() != lead.lastIndex() {
		t.Error("the held member had no chance to be the quickest")
	}
}

func TestMemberThatReadsIsNotHeldBack(t *testing.T) {
	w, lead, _, held := standbyWorld(t, 3)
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
		w, lead, prompt, held := standbyWorld(t, members)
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
