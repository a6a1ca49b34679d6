package node_test

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/pace"
)

type messageCounts map[raftpb.MessageType]int

// count returns the messages between members that an action and its consequences cause within one tick.
func (w *world) count(action func()) messageCounts {
	counts := messageCounts{}
	w.forge = func(p packet) []packet {
		for _, m := range p.messages {
			counts[m.GetType()]++
		}
		return []packet{p}
	}
	action()
	w.settle()
	w.forge = nil
	return counts
}

// quiet returns the leader and the other members, once the membership has stopped changing.
func (w *world) quiet() (lead *machine, others []*machine) {
	w.waitLeader()
	for range electionTicks {
		w.tick()
	}
	lead = w.leader()
	return lead, slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m == lead })
}

// wantRead asks m for a read index, which must arrive within the tick and cost exactly these messages.
func (w *world) wantRead(m *machine, want messageCounts) {
	w.t.Helper()
	var answer func() (node.ReadPoint, error, bool)
	got := w.count(func() { answer = m.node.AskRead() })
	if point, err, ok := answer(); !ok || err != nil || int(point.Index) != len(w.history) || uint64(point.Term) != m.term() {
		w.t.Fatalf("member %d answered %v, %v (answered: %v), want index %d", m.id, point, err, ok, len(w.history))
	}
	if !maps.Equal(got, want) {
		w.t.Fatalf("a read at member %d cost %v, want %v", m.id, got, want)
	}
}

// heartbeats is the cost of a round with some followers, and forwarded is that of a request to the leader.
func heartbeats(followers int) messageCounts {
	return messageCounts{raftpb.MsgHeartbeat: followers, raftpb.MsgHeartbeatResp: followers}
}

func forwarded(round messageCounts) messageCounts {
	all := messageCounts{raftpb.MsgReadIndex: 1, raftpb.MsgReadIndexResp: 1}
	maps.Copy(all, round)
	return all
}

func TestMessagesOfARead(t *testing.T) {
	t.Run("three voters", func(t *testing.T) {
		w := newWorld(t, 1, 3)
		lead, others := w.quiet()
		w.wantRead(others[0], forwarded(nil))
		w.wantRead(lead, heartbeats(2))
		w.wantRead(lead, heartbeats(1))
		w.tick()
		w.wantRead(lead, heartbeats(2))
	})
	t.Run("five voters", func(t *testing.T) {
		w := newWorld(t, 1, 5)
		lead, others := w.quiet()
		w.wantRead(others[0], forwarded(heartbeats(4)))
		w.wantRead(others[0], forwarded(heartbeats(2)))
		w.wantRead(lead, heartbeats(2))
	})
	t.Run("learner", func(t *testing.T) {
		w := newWorld(t, 1, 3)
		lead, _ := w.quiet()
		added := row(9)
		added.Learner = true
		state, err := w.answer(lead.node.Change(node.Addition(lead.node, added)))
		if err != nil {
			t.Fatal(err)
		}
		learner := w.add(added.Id)
		learner.join(state)
		w.quiet()
		w.wantRead(learner, forwarded(heartbeats(3)))
	})
}

func TestReadOutlivesTheQuickestFollower(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, others := w.quiet()
	w.wantRead(lead, heartbeats(2))
	others[0].paused = true // the world delivers in order, so this member was the first to respond
	answer := lead.node.AskRead()
	w.settle()
	if _, _, ok := answer(); ok {
		t.Fatal("the read was answered without the quickest follower")
	}
	w.tick()
	if _, err, ok := answer(); !ok || err != nil {
		t.Fatalf("after one tick: %v (answered: %v)", err, ok)
	}
	w.wantRead(lead, heartbeats(1))
}

// The leader and one follower of five are cut off, and do not notice because their clocks stand still.
func TestMinorityOfFiveAnswersNoRead(t *testing.T) {
	w := newWorld(t, 1, 5)
	lead, others := w.quiet()
	asker := others[0]
	inside := func(id uint64) bool { return id == lead.id || id == asker.id }
	w.cut = func(from, to uint64) bool { return inside(from) != inside(to) }
	lead.paused, asker.paused = true, true
	w.waitLeader()
	lead.paused, asker.paused = false, false
	answer := asker.node.AskRead()
	w.settle()
	var err error
	w.until("the end of the read", 5*electionTicks, func() (ok bool) {
		_, err, ok = answer()
		return ok
	})
	if !errors.Is(err, errs.ErrNotLeader) {
		t.Fatalf("got %v, want ErrNotLeader", err)
	}
}

func TestRestartedFollowerIgnoresAnEarlierResponse(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, others := w.quiet()
	asker := others[0]
	var held []packet
	w.forge = func(p packet) []packet {
		if len(p.messages) == 1 && p.messages[0].GetType() == raftpb.MsgReadIndexResp {
			held = append(held, p)
			return nil
		}
		return []packet{p}
	}
	asker.node.AskRead()
	w.settle()
	asker.crash()
	asker.start(nil)
	if err := lead.node.Offer([]byte("later")); err != nil {
		t.Fatal(err)
	}
	w.quiet()
	answer := asker.node.AskRead()
	w.carry(held[0])
	w.settle()
	if point, err, ok := answer(); ok {
		t.Fatalf("answered %v, %v from the response to the previous run", point, err)
	}
	w.carry(held[1])
	w.settle()
	if point, err, ok := answer(); !ok || err != nil || int(point.Index) != len(w.history) {
		t.Fatalf("answered %v, %v (answered: %v), want index %d", point, err, ok, len(w.history))
	}
}

// distantFollower returns a follower that has measured a round trip of two ticks. Until the test carries them, the
// responses to its later requests stay in held.
func (w *world) distantFollower() (lead, asker *machine, held *[]packet) {
	lead, others := w.quiet()
	asker, held = others[0], new([]packet)
	w.delay = func() int { return 1 }
	asker.node.AskRead()
	w.tick()
	w.tick()
	w.delay = nil
	w.forge = func(p packet) []packet {
		if len(p.messages) == 1 && p.messages[0].GetType() == raftpb.MsgReadIndexResp {
			*held = append(*held, p)
			return nil
		}
		return []packet{p}
	}
	return lead, asker, held
}

func TestResponseAnswersEarlierRoundsButNoLaterRound(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, asker, held := w.distantFollower()
	var answers []func() (node.ReadPoint, error, bool)
	for range 3 {
		err := lead.node.Offer([]byte("x"))
		if err != nil {
			t.Fatal(err)
		}
		w.tick()
		answers = append(answers, asker.node.AskRead())
		w.settle()
	}
	if len(*held) != 3 {
		t.Fatalf("%d rounds are in flight, want 3", len(*held))
	}
	w.carry((*held)[1])
	w.carry((*held)[0]) // it is late
	w.settle()
	for i, answer := range answers[:2] {
		point, err, ok := answer()
		if !ok || err != nil || int(point.Index) != len(w.history)-1 {
			t.Errorf("round %d: got %v, %v (answered: %v), want index %d", i, point, err, ok, len(w.history)-1)
		}
	}
	point, err, ok := answers[2]()
	if ok {
		t.Errorf("the last round got %v, %v from the response to an earlier round", point, err)
	}
}

func TestRoundsInFlightAreLimited(t *testing.T) {
	w := newWorld(t, 1, 3)
	_, asker, held := w.distantFollower()
	var answer func() (node.ReadPoint, error, bool)
	for range pace.RoundsMax + 2 {
		answer = asker.node.AskRead()
		w.tick()
	}
	if len(*held) != pace.RoundsMax {
		t.Fatalf("%d rounds are in flight, want %d", len(*held), pace.RoundsMax)
	}
	w.forge = nil // the held responses are lost
	w.until("the last read is answered", electionTicks, func() bool {
		_, err, ok := answer()
		return ok && err == nil
	})
}

func TestCommitIndexIsNotAcknowledged(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, others := w.quiet()
	got := w.count(func() { _ = lead.node.Offer([]byte("x")) })
	if want := (messageCounts{raftpb.MsgApp: 4, raftpb.MsgAppResp: 2}); !maps.Equal(got, want) || !others[1].store.has("x") {
		t.Fatalf("an entry cost %v, want %v (delivered to a follower: %v)", got, want, others[1].store.has("x"))
	}
}

func TestLostAcknowledgementIsRepeated(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, _ := w.quiet()
	w.cut = func(_, to uint64) bool { return to == lead.id }
	if err := lead.node.Offer([]byte("x")); err != nil {
		t.Fatal(err)
	}
	w.settle()
	w.cut = nil
	w.until("the entry is committed", 1, func() bool { return lead.store.has("x") })
}

func TestCommitIndexIsWrittenLate(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, others := w.quiet()
	if err := lead.node.Offer([]byte("x")); err != nil {
		t.Fatal(err)
	}
	w.settle()
	written := func() bool {
		hs, _, err := others[0].log.InitialState()
		return err == nil && hs.GetCommit() == lead.node.Commit()
	}
	if written() {
		t.Fatal("the commit index was written at once")
	}
	w.until("the commit index is written", int(time.Second/worldTick), written)
}
