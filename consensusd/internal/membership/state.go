package membership

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// State is the membership as of the entry that changed it last. It is a value:
// changes make another one.
type State struct {
	Members List
	// Removed are the ids of former members; none is used again.
	Removed []uint64
	Index   uint64
	// History is the history ID (see logid.History); 0 until a leader has committed one.
	History uint64
}

// Established reports whether a leader has committed anything that identifies the history: the history ID,
// or the log number of a member. A log that release 0.1.0 has written has only log numbers.
func (s State) Established() bool {
	return s.History != 0 || slices.ContainsFunc(s.Members, func(m *consensuspb.Member) bool { return m.Log != 0 })
}

// Status is the state as a Status has it; StateOf is the reverse. That is also how
// it is stored.
func (s State) Status() *consensuspb.Status {
	return &consensuspb.Status{Members: s.Members, MembersIndex: s.Index, Removed: s.Removed, History: s.History}
}

// StateOf is the membership that a Status tells of.
func StateOf(st *consensuspb.Status) State {
	return State{Members: st.Members, Index: st.MembersIndex, Removed: st.Removed, History: logid.HistoryOf(st).ID}
}

// Apply returns the state after the change at an index of the log. A change
// that the state has already is skipped: a member that joins is told of the
// membership before its log has it.
func (s State) Apply(index uint64, cc *raftpb.ConfChange) (State, error) {
	if index <= s.Index {
		return s, nil
	}
	s.Index = index
	id := cc.GetNodeId()
	if cc.GetType() == raftpb.ConfChangeRemoveNode {
		s.Members = s.Members.Without(id)
		s.Removed = append(slices.Clip(s.Removed), id)
		return s, nil
	}
	m := &consensuspb.Member{}
	if err := proto.Unmarshal(cc.Context, m); err != nil || m.Id != id {
		return s, fmt.Errorf("entry %d changes member %x with a row of %x: %v", index, id, m.Id, err)
	}
	switch cc.GetType() {
	case raftpb.ConfChangeAddNode:
		m.Learner = false
	case raftpb.ConfChangeAddLearnerNode:
		m.Learner = true
	case raftpb.ConfChangeUpdateNode:
		// Only raft's own changes make a voter.
		m.Learner = s.Members.Find(id).GetLearner()
	}
	s.Members, s.History = s.Members.With(m), cmp.Or(s.History, m.History)
	return s, nil
}
