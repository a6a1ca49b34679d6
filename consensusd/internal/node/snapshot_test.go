package node_test

import (
	"fmt"
	"testing"
)

// fillLog proposes until every log begins after the first entries.
func (w *world) fillLog(entries int) {
	w.t.Helper()
	lead := w.waitLeader()
	for i := range entries {
		if err := lead.node.Offer(fmt.Appendf(nil, "%d-%d", w.now, i), make([]byte, 4<<10)); err != nil {
			w.t.Fatal(err)
		}
		if i%10 == 0 {
			w.tick()
		}
	}
	w.tick()
}

func (m *machine) first() uint64 {
	first, err := m.log.FirstIndex()
	if err != nil {
		m.world.t.Fatal(err)
	}
	return first
}

// A member that was down for longer than the log is kept takes a snapshot, and
// only when its store has been filled.
func TestLaggardIsFilled(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	down := w.machines[lead.id%3]
	down.crash()
	w.fillLog(600)
	if lead.first() < uint64(len(down.store.entries)) {
		t.Fatalf("the log is kept from %d on for one that has %d", lead.first(), len(down.store.entries))
	}
	down.start(nil)
	w.until("it has everything", 5*electionTicks, func() bool { return len(down.store.entries) == len(lead.store.entries) })
	if down.store.fills != 1 {
		t.Errorf("its store was filled %d times", down.store.fills)
	}
	if w.waitLeader() != lead {
		t.Error("the leader changed")
	}
	// What it has now is good for a restart.
	down.crash()
	down.start(nil)
	w.fillLog(1)
	w.until("it goes on", 5*electionTicks, func() bool { return len(down.store.entries) == len(lead.store.entries) })
}

// The snapshot is acknowledged by a store that has it on disk, and by nothing
// less.
func TestSnapshotWaitsForTheStore(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	down := w.machines[lead.id%3]
	other := w.machines[(lead.id+1)%3]
	down.crash()
	w.fillLog(600)
	down.start(nil)
	w.noFills = true
	for range 5 * electionTicks {
		w.tick()
	}
	if down.store.awaited == 0 || down.first() != 1 {
		t.Fatalf("it waits for %d, its log begins at %d", down.store.awaited, down.first())
	}
	// So it is no part of a quorum.
	other.crash()
	before := len(lead.store.entries)
	if err := lead.node.Offer([]byte("x")); err != nil {
		t.Fatal(err)
	}
	for range electionTicks / 2 {
		w.tick()
	}
	if len(lead.store.entries) != before {
		t.Error("an entry was committed by a member that has nothing")
	}
	other.start(nil)
	w.noFills = false
	w.until("it has everything", 10*electionTicks, func() bool { return len(down.store.entries) == len(lead.store.entries) })
}

// A lost snapshot, or one that a member forgot, is sent again.
func TestLostSnapshotIsSentAgain(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	down := w.machines[lead.id%3]
	down.crash()
	w.fillLog(600)
	down.start(nil)
	w.noFills = true
	w.until("it waits for its store", 5*electionTicks, func() bool { return down.store.awaited != 0 })
	down.crash()
	down.start(nil)
	w.noFills = false
	w.until("it has everything", 10*electionTicks, func() bool { return len(down.store.entries) == len(lead.store.entries) })
}

// A new member gets nothing but the end of the log from the leader.
func TestNewMemberIsFilled(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	w.fillLog(600)
	s, err := w.addMember(row(7))
	if err != nil {
		t.Fatal(err)
	}
	w.fillLog(600)
	m := w.add(7)
	m.join(s)
	w.until("it votes", 10*electionTicks, func() bool {
		st, _ := w.machines[0].node.Observe()
		for _, row := range st.Members {
			if row.Id == 7 {
				return !row.Learner
			}
		}
		return false
	})
	if m.store.fills != 1 {
		t.Errorf("its store was filled %d times", m.store.fills)
	}
	if st, _ := m.node.Observe(); len(st.Members) != 4 {
		t.Errorf("it knows %v", st.Members)
	}
}

// A new member can reach the leader before the leader has a stream to it. A snapshot that is sent in that
// time is lost, and the leader repeats it only after an election timeout.
func TestSnapshotIsNotSentBeforeTheMemberHearsTheLeader(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	s, err := w.addMember(row(7))
	if err != nil {
		t.Fatal(err)
	}
	w.fillLog(600)
	w.noFills, w.cut = true, func(_, to uint64) bool { return to == 7 }
	m := w.add(7)
	m.join(s)
	w.tick()
	w.tick()
	w.cut = nil
	w.until("it holds a snapshot", 2, func() bool { return m.store.awaited != 0 })
}

// The store chooses its source by the member's history ID, before the log has any entry with that ID.
func TestHeldSnapshotRevealsTheHistory(t *testing.T) {
	w := newWorld(t, 1, 3, shortLog)
	late := w.machines[2]
	late.crash()
	w.fillLog(600)
	w.noFills = true
	late.start(nil)
	w.until("a snapshot is held", 5*electionTicks, func() bool { return late.store.awaited != 0 })
	got, _ := late.node.Observe()
	want, _ := w.machines[0].node.Observe()
	if got.History == 0 || got.History != want.History {
		t.Errorf("the history ID is %d, want %d", got.History, want.History)
	}
}
