package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/version"
)

// changesMax bounds the membership changes that wait.
const changesMax = 64

// change is one of the membership, on the leader. Raft takes one at a time: a
// second one becomes an empty entry without a word. So the next is planned when
// the one before has been applied, and one that the log passes by is proposed
// again.
type change struct {
	plan plan
	done chan changed
	id   uint64 // of the entry that carries it; 0 unless it is out
	end  uint64 // the log's end when it was out
}

// plan makes a change for the membership as it is when its turn comes; nil is
// nothing to do.
type plan func() (*raftpb.ConfChange, error)

// changed is how a change ended, and the membership then.
type changed struct {
	state membership.State
	err   error
}

// changeMembers makes a change, and returns the membership after it. It waits until that membership is on the local disk.
// An operator may erase a removed member at once, and a survivor that has forgotten the removal would then need its vote.
func (n *Node) changeMembers(ctx context.Context, p plan) (membership.State, error) {
	c := &change{plan: p, done: make(chan changed, 1)}
	if err := n.do(ctx, func() { n.queueChange(c) }); err != nil {
		return membership.State{}, err
	}
	select {
	case r := <-c.done:
		if errors.Is(r.err, errs.ErrNotLeader) { // the next leader must be asked, also if this disk has stalled
			return r.state, r.err
		}
		err := n.awaitSaved(ctx, r.state.Index)
		return r.state, cmp.Or(err, r.err)
	case <-n.stopped:
		return membership.State{}, errStopped
	case <-ctx.Done():
		return membership.State{}, ctx.Err()
	}
}

// awaitSaved waits until the membership of an index is on the local disk.
func (n *Node) awaitSaved(ctx context.Context, index uint64) error {
	for stopped := false; ; {
		saved := *n.appender.metaSaved.Load()
		switch {
		case n.appender.members.Load() >= index:
			return nil
		case stopped:
			return errStopped
		}
		select {
		case <-saved:
		case <-n.stopped:
			stopped = true
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (n *Node) queueChange(c *change) {
	switch {
	case !n.leads() || n.handover.begun:
		c.done <- changed{err: errs.ErrNotLeader}
	case len(n.changes) >= changesMax:
		c.done <- changed{err: errs.ErrTooManyRequests}
	default:
		n.changes = append(n.changes, c)
	}
}

// maybeChange proposes the next change. It is called after each event.
func (n *Node) maybeChange() {
	for len(n.changes) > 0 && n.leads() {
		c := n.changes[0]
		if c.id != 0 {
			if n.delivered < c.end {
				return
			}
			n.deps.Log.Warn("Raft dropped a membership change; proposing it again", "index", c.end)
		}
		cc, err := c.plan()
		if err != nil || cc == nil {
			n.endChange(err)
			continue
		}
		n.changesMade++
		c.id = n.term<<32 | n.changesMade&(1<<32-1)
		cc.Id = &c.id
		if err := n.raw.ProposeConfChange(cc); err != nil {
			c.id = 0 // leadership is on its way to another; until then this is tried again
			return
		}
		n.ready()
		c.end = n.last
	}
}

// endChange answers the change that is out, or was refused.
func (n *Node) endChange(err error) {
	c := n.changes[0]
	n.changes = n.changes[1:]
	c.done <- changed{n.state, err}
}

// failChanges: leadership is over. What is out may still be applied.
func (n *Node) failChanges() {
	for len(n.changes) > 0 {
		n.endChange(errs.ErrNotLeader)
	}
}

// applyConfChange changes the membership when the entry that says so is
// committed. The metadata follows; a crash before it is written repeats the
// change from the log.
func (n *Node) applyConfChange(e *raftpb.Entry) {
	cc := &raftpb.ConfChange{}
	if err := proto.Unmarshal(e.Data, cc); e.GetType() != raftpb.EntryConfChange || err != nil {
		panic(fmt.Sprintf("entry %d of type %v is not a known membership change: %v", e.GetIndex(), e.GetType(), err))
	}
	n.conf = n.raw.ApplyConfChange(cc)
	state, err := n.state.Apply(e.GetIndex(), cc)
	if err != nil {
		panic(err.Error())
	}
	n.setState(state)
	n.adoptForcedMembership(e.GetIndex())
	if cc.GetType() != raftpb.ConfChangeUpdateNode {
		n.sinceChange = 0
	}
	if len(n.changes) > 0 && n.changes[0].id != 0 && n.changes[0].id == cc.GetId() {
		n.endChange(nil)
	}
}

// setState is the membership from now on.
func (n *Node) setState(s membership.State) {
	n.state, n.cluster.listed = s, false
	n.metaDue = true // written once the whole batch is handed over
	n.tellSender()
	n.updateView()
}

// tellSender says whom to connect with, and whom to refuse.
func (n *Node) tellSender() {
	s := n.state
	s.Removed = n.dismissed
	n.deps.Sender.SetMembers(s, n.self())
}

// settled returns the index of the membership once a quorum of its voters has it on disk, and 0 before; see dismiss.
func (n *Node) settled() uint64 {
	know := n.countVoters(func(id uint64) bool {
		if id == n.cfg.ID.Member {
			return n.appender.members.Load() >= n.state.Index
		}
		return n.cluster.reports[id].GetMembers() >= n.state.Index
	})
	if know < quorum(len(n.conf.GetVoters())) {
		return 0
	}
	return n.state.Index
}

// dismiss has removed members told to go, now that the membership is settled up to an
// index. Until then a vote of the removed may be needed: raft counts it in on whoever has
// not heard, or has forgotten in a crash, that the removal is committed.
func (n *Node) dismiss(settled uint64) {
	if len(n.dismissed) < len(n.state.Removed) && n.state.Index <= settled {
		n.dismissed = n.state.Removed
		n.tellSender()
	}
}

// removedMax is how long a member that knows of its removal stays when nobody tells it
// to go.
const removedMax = time.Minute

// maybeEnd ends a member that was removed, once it is told to go. It speaks up for that,
// and is refused; see dismiss. One that does not know of its removal speaks up by
// campaigning, but for learners, who never do. It is called each tick.
func (n *Node) maybeEnd() {
	if slices.Contains(n.state.Removed, n.cfg.ID.Member) {
		if n.farewell++; time.Duration(n.farewell)*n.cfg.Tick > removedMax || len(n.state.Members) == 0 {
			n.Expelled(errs.ErrMemberRemoved)
			return
		}
	} else if !n.state.Members.Find(n.cfg.ID.Member).GetLearner() || n.heardWithin(n.lead, n.cfg.ElectionTicks) {
		return
	}
	// The last change is committed; see learnCommit. Term 0, of an entry that is not
	// here, matches nothing.
	index := min(n.state.Index, n.delivered)
	term, _ := n.deps.Storage.Term(index)
	var out []*raftpb.Message
	for _, m := range n.state.Members {
		if m.Id != n.cfg.ID.Member {
			// An answer that nobody waits for, which is nothing to raft.
			out = append(out, &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &n.cfg.ID.Member, To: &m.Id, Commit: &index, LogTerm: &term})
		}
	}
	n.deps.Sender.Send(out)
}

// learnCommit takes the word of a member that cannot lead that an entry is committed.
// A removed member may be the only one to know that of its removal, and have the longest
// log: whoever still counts it in would ask for its vote for ever. (TiKV's raft-rs sends
// the same with votes, "commit by vote".)
//
// Raft takes a commit index from a leader only, so it gets an empty append of the present
// term and forgets its sender at once. That is safe whoever says it: a log that has the
// entry has everything before it.
func (n *Node) learnCommit(from, index, term uint64) {
	s := n.raw.BasicStatus()
	if s.Lead != raft.None || index <= s.GetCommit() {
		return
	}
	if have, err := n.deps.Storage.Term(index); err != nil || have != term {
		return
	}
	n.step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: &from, To: &n.cfg.ID.Member, Term: new(s.GetTerm()),
		Index: &index, LogTerm: &term, Commit: &index,
	})
	n.step(&raftpb.Message{Type: raftpb.MsgForgetLeader.Enum()})
}

// self is how this member wants to be listed.
func (n *Node) self() *consensuspb.Member {
	m := proto.CloneOf(n.cfg.Self)
	m.Id, m.Log = n.cfg.ID.Member, n.cfg.ID.Log
	m.Protocol, m.Release = version.Protocol(), version.Release
	if row := n.state.Members.Find(m.Id); row != nil {
		return membership.WithPeerURLs(m, row.PeerUrls)
	}
	return m
}

// listed is the row m as its member self wants it, with the history ID. If the log has no
// history ID yet, the leader proposes its own log number, which is random.
func (n *Node) listed(m, self *consensuspb.Member) *consensuspb.Member {
	m = proto.CloneOf(m)
	m.History = cmp.Or(n.state.History, n.cfg.ID.Log)
	m.Name, m.Log, m.Protocol, m.Release, m.Token = self.Name, self.Log, self.Protocol, self.Release, self.Token
	m.ConsensusAddress, m.StoreAddress, m.LeaseAddress = self.ConsensusAddress, self.StoreAddress, self.LeaseAddress
	return membership.WithPeerURLs(m, m.PeerUrls) // self may predate a change of the URLs
}

// maybeList proposes an update for a member whose handshake differs from its row: it has started, or its name or
// its addresses have changed. It is called each tick.
func (n *Node) maybeList() {
	if !n.leads() || len(n.changes) > 0 || n.cluster.listed {
		return
	}
	for _, m := range n.state.Members {
		self := n.cluster.selves[m.Id]
		if m.Id == n.cfg.ID.Member {
			self = n.self()
		}
		if self == nil || proto.Equal(m, n.listed(m, self)) {
			continue
		}
		n.queueChange(&change{done: make(chan changed, 1), plan: func() (*raftpb.ConfChange, error) {
			row := n.state.Members.Find(m.Id)
			if row == nil || proto.Equal(row, n.listed(row, self)) {
				return nil, nil
			}
			return confChange(raftpb.ConfChangeUpdateNode, n.listed(row, self))
		}})
		return
	}
	n.cluster.listed = true
}

func confChange(t raftpb.ConfChangeType, row *consensuspb.Member) (*raftpb.ConfChange, error) {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(row)
	if err != nil {
		return nil, fmt.Errorf("encode member %s: %w", row.Name, err)
	}
	return &raftpb.ConfChange{Type: t.Enum(), NodeId: new(row.Id), Context: b}, nil
}
