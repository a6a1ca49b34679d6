package node_test

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// A follower whose log ends with a committed payload at (last, term) receives one batch from the other follower.
func TestConflictingPeerIsRefused(t *testing.T) {
	type batch struct {
		report  *peerpb.Report
		message *raftpb.Message
	}
	committed := func(index, term uint64) batch {
		return batch{report: &peerpb.Report{Committed: &logpb.LogID{Index: index, Term: term}}}
	}
	message := func(kind raftpb.MessageType, term, after uint64, entries ...*raftpb.Entry) batch {
		return batch{message: &raftpb.Message{Type: &kind, Term: &term, Index: &after, LogTerm: new(term - 1), Entries: entries}}
	}
	for name, c := range map[string]struct {
		batch   func(last, term uint64) batch
		refused bool
	}{
		"the peer is behind":             {func(last, term uint64) batch { return committed(last-1, term) }, false},
		"the peer is ahead":              {func(last, term uint64) batch { return committed(last+9, term+1) }, false},
		"a later term, an earlier index": {func(last, term uint64) batch { return committed(1, term+1) }, true},
		"an earlier term, a later index": {func(last, term uint64) batch { return committed(last+9, term-1) }, true},
		"another leadership of the term": {func(last, term uint64) batch {
			other := logid.Lineage{}.Append(logid.Index(last), logid.Term(term), 2)
			return batch{report: &peerpb.Report{Self: &consensuspb.Member{}, Lineage: other.Continued().Proto()}}
		}, true},
		"a later term that began before the last entry": {func(last, term uint64) batch {
			b := committed(last+9, term+5)
			b.report.Lineage = logid.Lineage{}.Append(logid.Index(last), logid.Term(term+1), 2).Append(logid.Index(last+5), logid.Term(term+5), 4).Continued().Proto()
			return b
		}, true},
		"a second leader of the term": {func(_, term uint64) batch { return message(raftpb.MsgHeartbeat, term, 0) }, true},
		"the next leader":             {func(last, term uint64) batch { return message(raftpb.MsgApp, term+1, last) }, false},
		"the next leader lacks an entry": {func(last, term uint64) batch {
			return message(raftpb.MsgApp, term+1, last-1, &raftpb.Entry{Index: &last, Term: new(term + 1)})
		}, true},
		"a former leader remembers lost entries": {func(last, term uint64) batch {
			return batch{report: &peerpb.Report{Acknowledged: []uint64{1, last + 9, term - 1, 2, last + 9, term - 1, 3, last + 9, term - 1}}}
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, 3)
			w.listed()
			lead := w.waitLeader()
			w.fillLog(5)
			w.tick()
			m, peer := w.machines[lead.id%3], (lead.id+1)%3+1
			b := c.batch(m.node.Commit(), m.term())
			var messages []*raftpb.Message
			if b.message != nil {
				b.message.From, b.message.To = &peer, &m.id
				messages = append(messages, b.message)
			}
			if m.node.Take(peer, messages, b.report); m.node.Refused(peer) != c.refused || m.node.Ending() {
				t.Errorf("refused: %v, ending: %v", m.node.Refused(peer), m.node.Ending())
			}
		})
	}
}

// A peer responds to the leader with a later term, in which it has committed entries.
func TestLeaderYieldsOnlyToAPeerWhoseAncestryIsKnown(t *testing.T) {
	for name, yields := range map[string]bool{"descends from the log": true, "release 0.4.0": true, "too old to tell": false} {
		w := newWorld(t, 1, 3)
		w.listed()
		lead := w.waitLeader()
		w.fillLog(5)
		w.tick()
		last, term, peer := logid.Index(lead.node.Commit()), lead.term(), lead.id%3+1
		status, _ := lead.node.Observe()
		later := logid.ID{Index: last + 100, Term: logid.Term(term + 5), Leadership: 7}
		report := &peerpb.Report{Self: &consensuspb.Member{}, Committed: later.Proto()}
		switch name {
		case "descends from the log":
			report.Lineage = logid.LineageFromProto(status.Lineage).Append(later.Index, later.Term, later.Leadership).Continued().Proto()
		case "too old to tell":
			report.Lineage = logid.LineageAt(later).Continued().Proto()
		}
		response := &raftpb.Message{Type: new(raftpb.MsgAppResp), From: &peer, To: &lead.id, Term: new(term + 5)}
		err := lead.node.Receive(t.Context(), peer, []*raftpb.Message{response}, report)
		if err != nil {
			t.Errorf("%s: the leader has ended the stream: %v", name, err)
		}
		w.tick()
		yielded := lead.term() > term
		if yielded != yields {
			t.Errorf("%s: the leader has yielded: %t", name, yielded)
		}
	}
}

func TestLeaderThatWasPausedBeyondTheLineagesFollows(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	old := w.waitLeader()
	others := w.followers(old)
	old.paused = true
	w.cut = func(from, to uint64) bool { return from == old.id || to == old.id }
	w.until("another member leads", 10*electionTicks, func() bool { return others[0].node.Elected()+others[1].node.Elected() != 0 })
	for i := 0; others[0].node.Lineage().Compare(old.node.Lineage()) != logid.Unknown; i++ {
		if i == 2000 {
			t.Fatal("the lineages still reach the paused leader's log")
		}
		_ = others[i%2].node.Move(others[(i+1)%2].id) // only the leader succeeds
		w.tick()
	}
	w.run(2)
	old.paused = false
	w.cut = nil
	for _, m := range others {
		err := old.node.Receive(t.Context(), m.id, nil, m.report)
		if err != nil {
			t.Errorf("the paused leader refuses member %d: %v", m.id, err)
		}
	}
	commit := others[0].node.Commit()
	w.until("the paused leader has caught up", 10*electionTicks, func() bool { return old.node.Commit() >= commit })
	for _, m := range others {
		if m.node.Refused(old.id) || old.node.Refused(m.id) {
			t.Errorf("member %d and the paused leader have a conflict", m.id)
		}
	}
}

func TestLineageOutlastsTruncationsAndRestarts(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	for range 3 {
		old := w.waitLeader()
		w.fillLog(300)
		old.crash()
		w.waitLeader()
		old.start(nil)
	}
	lead := w.waitLeader()
	w.fillLog(300)
	w.tick()
	want := lead.node.Lineage().Continued().Proto()
	first, _ := lead.log.FirstIndex()
	if len(want.Ids) < 5 || slices.Contains(want.Ids[1:], 0) || first <= want.Firsts[3] {
		t.Fatalf("the log begins at %d, and has the lineage %v", first, want)
	}
	for _, m := range w.machines {
		m.crash()
		m.start(nil)
		if got := m.node.Lineage().Continued().Proto(); !proto.Equal(got, want) {
			t.Errorf("member %d has the lineage %v, want %v", m.id, got, want)
		}
	}
}
