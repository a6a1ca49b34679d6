package node_test

import (
	"cmp"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/memlog"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/services/lib/invariant"
)

// TestSimulationSeesWhatIsWrong does to members what nobody may, and expects each check
// of the simulation to find what comes of it within some seeds.
func TestSimulationSeesWhatIsWrong(t *testing.T) {
	if testing.Short() {
		t.Skip("runs hundreds of seeds")
	}
	if invariant.On {
		t.Skip("no other faults are found with assertions, and at ten times the cost")
	}
	const seedsMax = 1000 // the rarest takes a few dozen
	for _, c := range []struct {
		fault string
		found string
		plant func(*world)
	}{
		{"a vote is forgotten", "is led by", func(w *world) { w.forget = forgetVote }},
		{"a candidate requests votes before its term is on disk", "elected twice", func(w *world) { w.hurry = requestVotesEarly }},
		{"a log is lost", "which was delivered", func(w *world) { w.forget = forgetLog }},
		{"an entry is changed on its way", "in one log, and", func(w *world) { w.forge = w.changeEntries }},
		{"a member speaks for another", "was delivered without a quorum", func(w *world) { w.forge = w.speakForAnother(raftpb.MsgAppResp) }},
		{"a member votes for another", "without the votes of a quorum", func(w *world) { w.forge = w.speakForAnother(raftpb.MsgVoteResp) }},
		{"a member acknowledges a leader for another", "before it was asked", func(w *world) { w.forge = w.speakForAnother(raftpb.MsgHeartbeatResp) }},
		{"a leader takes itself and any asking member for a quorum", "before it was asked", func(w *world) { w.forge = w.answerReadsAtOnce }},
		{"a member takes an earlier response for its read", "before it was asked", func(w *world) { w.forge = w.reuseReadResponses() }},
		{"a response also answers later rounds", "before it was asked", func(w *world) { w.forge = w.answerLaterRounds() }},
		{"a member campaigns in spite of its leader", "with a quorum, and", func(w *world) { w.forge = w.incite }},
	} {
		t.Run(c.fault, func(t *testing.T) {
			for seed := uint64(1); seed <= seedsMax; seed++ {
				said := sayOf(t, func(t testing.TB) {
					s := newSimulation(t, seed)
					c.plant(s.world)
					s.run()
				})
				if strings.Contains(said, c.found) {
					t.Logf("seed %d: %s", seed, said)
					return
				}
			}
			t.Errorf("not found by %d seeds", seedsMax)
		})
	}
}

// witness is a test that may fail.
type witness struct {
	testing.TB
	said string
}

func (w *witness) Fatalf(format string, args ...any) {
	w.said = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (w *witness) Fatal(args ...any) { w.Fatalf("%s", fmt.Sprint(args...)) }

// sayOf is what a test fails with, or raft's last words.
func sayOf(t testing.TB, test func(testing.TB)) string {
	w := &witness{TB: t}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() {
			if r := recover(); r != nil {
				w.said = fmt.Sprint("panic: ", r)
			}
		}()
		test(w)
	}()
	<-ended
	return w.said
}

// forgetVote goes back to the term before.
func forgetVote(m *machine) {
	hs, _, err := m.log.InitialState()
	if err == nil && hs.GetTerm() > 1 {
		err = m.log.SetHardState(&raftpb.HardState{Term: new(hs.GetTerm() - 1), Vote: new(uint64(0)), Commit: hs.Commit})
	}
	if err != nil {
		m.world.t.Fatal(err)
	}
}

// requestVotesEarly sends vote requests when Raft hands them over, without waiting for the disk.
func requestVotesEarly(m *machine) { m.Send(m.node.TakeVoteRequests()) }

// forgetLog leaves the membership alone.
func forgetLog(m *machine) {
	meta, err := m.log.Meta()
	if err != nil {
		m.world.t.Fatal(err)
	}
	m.log = worldLog{memlog.New(), m.world}
	if err := m.log.SaveMeta(node.Meta{Conf: meta.Conf, State: membership.State{Members: meta.State.Members}}); err != nil {
		m.world.t.Fatal(err)
	}
}

func (w *world) changeEntries(p packet) []packet {
	for i, m := range p.messages {
		if len(m.Entries) > 0 && w.rng.IntN(100) == 0 {
			m = proto.CloneOf(m)
			m.Entries[0].Data = append([]byte("not "), m.Entries[0].Data...)
			p.messages[i] = m
		}
	}
	return []packet{p}
}

// speakForAnother repeats what a member says in the name of another one.
func (w *world) speakForAnother(what raftpb.MessageType) func(packet) []packet {
	return func(p packet) []packet {
		out := []packet{p}
		for _, m := range p.messages {
			if other := w.machines[w.rng.IntN(len(w.machines))].id; m.GetType() == what && !m.GetReject() && other != p.to {
				m = proto.CloneOf(m)
				m.From = &other
				out = append(out, packet{from: p.from, as: other, to: p.to, messages: []*raftpb.Message{m}})
			}
		}
		return out
	}
}

// incite has a follower campaign as if its leader had told it to.
func (w *world) incite(p packet) []packet {
	for i, m := range p.messages {
		if m.GetType() == raftpb.MsgHeartbeat && w.rng.IntN(100) == 0 {
			p.messages[i] = &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: m.From, To: m.To, Term: m.Term}
		}
	}
	return []packet{p}
}

// answerReadsAtOnce responds for a leader of the request's term, even to a learner or in a large cluster.
func (w *world) answerReadsAtOnce(p packet) []packet {
	lead := w.find(p.to)
	if len(p.messages) != 1 || p.messages[0].GetType() != raftpb.MsgReadIndex || lead == nil || !lead.up() || w.cut != nil && w.cut(p.from, p.to) {
		return []packet{p}
	}
	m := p.messages[0]
	if l := lead.node.Leadership(); l == nil || l.Term != m.GetTerm() {
		return []packet{p}
	}
	response := &raftpb.Message{Type: raftpb.MsgReadIndexResp.Enum(), From: m.To, To: m.From, Term: m.Term, Index: new(lead.node.Commit()), Entries: m.Entries}
	return []packet{{from: p.to, to: p.from, messages: []*raftpb.Message{response}}}
}

// reuseReadResponses gives each response the index of the previous response to the same member.
func (w *world) reuseReadResponses() func(packet) []packet {
	previous := map[uint64]*uint64{}
	return func(p packet) []packet {
		for _, m := range p.messages {
			if m.GetType() == raftpb.MsgReadIndexResp {
				m.Index, previous[p.to] = cmp.Or(previous[p.to], m.Index), m.Index
			}
		}
		return []packet{p}
	}
}

// answerLaterRounds gives each response, when it arrives, the context of its receiver's newest request.
func (w *world) answerLaterRounds() func(packet) []packet {
	type asker struct {
		node *node.Node
		term uint64
	}
	newest := map[asker][]*raftpb.Entry{}
	return func(p packet) []packet {
		for _, m := range p.messages {
			if m.GetType() == raftpb.MsgReadIndex {
				newest[asker{w.find(p.from).node, m.GetTerm()}] = m.Entries
			}
			if m.GetType() == raftpb.MsgReadIndexResp {
				to := asker{w.find(p.to).node, m.GetTerm()}
				p.accept = func() bool {
					m.Entries = newest[to]
					return true
				}
			}
		}
		return []packet{p}
	}
}
