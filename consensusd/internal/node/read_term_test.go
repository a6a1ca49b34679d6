package node_test

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// The leader responds to a voter of three without heartbeats, so only the terms prove that it still leads.
func TestReadRequestNeedsTheLeaderOfItsTerm(t *testing.T) {
	for name, c := range map[string]struct {
		termsAhead                 int
		deposed, toFollower, empty bool
		responses                  int
	}{
		"same term":                 {responses: 1},
		"later term":                {termsAhead: 1},
		"earlier term":              {termsAhead: -1},
		"deposed in the same batch": {deposed: true},
		"sent to a follower":        {toFollower: true},
		"no context":                {empty: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, 3)
			to, others := w.quiet()
			from := others[0]
			if c.toFollower {
				to = others[1]
			}
			var batch []*raftpb.Message
			if c.deposed {
				batch = append(batch, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &from.id, To: &to.id, Term: new(to.term() + 1)})
			}
			request := &raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), From: &from.id, To: &to.id, Term: new(to.term() + uint64(c.termsAhead))}
			if !c.empty {
				request.Entries = []*raftpb.Entry{{Data: make([]byte, 8)}}
			}
			sent := w.count(func() {
				to.node.Take(from.id, append(batch, request), nil)
				to.node.Pass()
			})
			if sent[raftpb.MsgReadIndexResp] != c.responses {
				t.Errorf("sent %v, want %d responses", sent, c.responses)
			}
		})
	}
}

func TestReadResponseNeedsTheTermAndContextOfItsRequest(t *testing.T) {
	w := newWorld(t, 1, 3)
	lead, others := w.quiet()
	asker := others[0].node
	answer := asker.AskRead()
	w.deliver()
	response := w.packets[0].messages[0]
	for name, change := range map[string]func(*raftpb.Message){
		"earlier term":  func(m *raftpb.Message) { *m.Term-- },
		"later term":    func(m *raftpb.Message) { *m.Term++ },
		"no context":    func(m *raftpb.Message) { m.Entries = nil },
		"short context": func(m *raftpb.Message) { m.Entries[0].Data = []byte{1} },
	} {
		changed := proto.CloneOf(response)
		change(changed)
		asker.Take(lead.id, []*raftpb.Message{changed}, nil)
		_, _, answered := answer()
		if answered {
			t.Fatalf("%s: the read was answered", name)
		}
	}
	w.settle()
	_, err, answered := answer()
	if err != nil || !answered {
		t.Errorf("after the unchanged response: answered %t, error %v", answered, err)
	}
}

// Until a leader has committed an entry of its term, its commit index may lack writes that its predecessor has acknowledged.
func TestNewLeaderServesNoReadIndexBeforeItsFirstCommit(t *testing.T) {
	w := newWorld(t, 1, 3)
	old, others := w.quiet()
	lead := others[0]
	w.forge = func(p packet) []packet {
		if p.from == lead.id && len(p.messages) == 1 && p.messages[0].GetType() == raftpb.MsgApp {
			return nil
		}
		return []packet{p}
	}
	err := old.node.Move(lead.id)
	if err != nil {
		t.Fatal(err)
	}
	w.until("the election", electionTicks, func() bool { return lead.node.Elected() != 0 })
	request := &raftpb.Message{
		Type: raftpb.MsgReadIndex.Enum(), From: &old.id, To: &lead.id, Term: new(lead.term()), Entries: []*raftpb.Entry{{Data: make([]byte, 8)}},
	}
	sent := w.count(func() { lead.node.Take(old.id, []*raftpb.Message{request}, nil) })
	if sent[raftpb.MsgReadIndexResp] > 0 {
		t.Error("the leader responded")
	}
}
