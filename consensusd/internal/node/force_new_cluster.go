package node

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/services/lib/logid"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// Alone returns the identity and the metadata with which a log continues as a cluster of one member, in the next epoch.
// All entries then count as committed, and all other members as removed. Alone does not change the log.
func Alone(s Storage, id membership.Identity) (membership.Identity, Meta, error) {
	meta, err := s.Meta()
	if err != nil {
		return id, meta, err
	}
	last, err := s.LastIndex()
	if err != nil {
		return id, meta, err
	}
	state, err := stateAt(s, meta, last)
	if err != nil {
		return id, meta, err
	}
	self := state.Members.Find(id.Member)
	if self == nil {
		return id, meta, errors.New("this member was removed from the cluster or never finished joining it; use the data directory of another member")
	}
	self = proto.CloneOf(self)
	self.Learner, self.PendingVoter, self.AutoPromote = false, false, false
	// An outdated version would look like a rolling upgrade, in which gateways trust the former cluster's signing key.
	self.Protocol = version.Protocol()
	// The former cluster's gateways may be lost, or may stay with it. Any others announce themselves again.
	self.Gateways = nil
	// Two members that are recovered separately get the same epoch, so each needs a new history ID.
	self.History = rand.Uint64() | 1
	removed := slices.Clip(state.Removed)
	for _, m := range state.Members {
		if m.Id != id.Member {
			removed = append(removed, m.Id)
		}
	}
	id.Epoch, id.Fork, id.AutoRestored = id.Epoch+1, last, false
	return id, Meta{
		Applied: last,
		Lineage: meta.Lineage.UpTo(logid.Index(last)), // the next start continues it
		Conf:    &raftpb.ConfState{Voters: []uint64{id.Member}},
		State:   membership.State{Members: membership.List{self}, Removed: removed, Index: last, History: self.History},
	}, nil
}

// stateAt is the membership after every entry up to an index.
func stateAt(s Storage, meta Meta, last uint64) (membership.State, error) {
	state := meta.State
	for next := meta.Applied + 1; next <= last; {
		entries, err := s.Entries(next, last+1, committedBytesMax)
		if err != nil {
			return state, err
		}
		for _, e := range entries {
			next = e.GetIndex() + 1
			if e.GetType() != raftpb.EntryConfChange {
				continue
			}
			cc := &raftpb.ConfChange{}
			if err := proto.Unmarshal(e.Data, cc); err != nil {
				return state, fmt.Errorf("entry %d: %w", e.GetIndex(), err)
			}
			if state, err = state.Apply(e.GetIndex(), cc); err != nil {
				return state, err
			}
		}
	}
	return state, nil
}

// adoptForcedMembership gives Raft the changes of a forced recovery, which are in no log entry. Without them, a member
// that has replayed the earlier entries would count the lost members as voters.
//
// applied is the index of Raft's configuration. A joining member's state can be ahead of it, and is then not used.
func (n *Node) adoptForcedMembership(applied uint64) {
	if n.state.Index > applied || len(n.state.Removed) == 0 {
		return
	}
	for _, m := range n.state.Members { // the survivor may have been a learner
		if !m.Learner && !slices.Contains(n.conf.GetVoters(), m.Id) {
			n.conf = n.raw.ApplyConfChange(&raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: &m.Id})
		}
	}
	for _, id := range slices.Concat(n.conf.GetVoters(), n.conf.GetLearners()) {
		if slices.Contains(n.state.Removed, id) {
			n.conf = n.raw.ApplyConfChange(&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: &id})
		}
	}
}
