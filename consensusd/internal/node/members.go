package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

const (
	// promoteWaitMax is how long a requested promotion waits for the learner to become ready.
	promoteWaitMax = 2 * time.Second
	// promoteRetryInterval is the pause between two checks of that learner.
	promoteRetryInterval = 20 * time.Millisecond
)

// AddMember adds a member that has not started yet, and returns the membership
// after it. Adding the same id again changes nothing. It fails with etcd's
// errors, and with ErrNotLeader; so do the others here.
func (n *Node) AddMember(ctx context.Context, row *consensuspb.Member) (membership.State, error) {
	return n.changeMembers(ctx, n.addition(row))
}

// UpdateMember changes a member's peer URLs.
func (n *Node) UpdateMember(ctx context.Context, id uint64, peerURLs []string) (membership.State, error) {
	return n.changeMembers(ctx, n.relocation(id, peerURLs))
}

// PromoteMember makes a learner a voter. If again is set, the member may already be a voter.
//
// The leader learns of a learner's start and of its store some heartbeats after the learner has begun to serve. So
// PromoteMember refuses a learner as not ready only after promoteWaitMax, or after half of the caller's time.
func (n *Node) PromoteMember(ctx context.Context, id uint64, again bool) (membership.State, error) {
	wait := promoteWaitMax
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	for end := time.Now().Add(wait); ; again = true { // the learner may be promoted automatically during the wait
		state, err := n.changeMembers(ctx, n.promotion(id, again))
		if !errors.Is(err, rpctypes.ErrGRPCLearnerNotReady) || !time.Now().Before(end) {
			return state, err
		}
		if err := clock.Sleep(ctx, min(promoteRetryInterval, time.Until(end))); err != nil {
			return membership.State{}, err
		}
	}
}

// RemoveMember removes a member for good. A leader that is asked to remove
// itself hands over first, and the next one is to be asked. With again set the
// member may be gone already.
func (n *Node) RemoveMember(ctx context.Context, id uint64, again bool) (membership.State, error) {
	return n.changeMembers(ctx, n.removal(id, again))
}

// addition adds no voter as one: it is a learner to raft, and promotes itself (see
// maybePromote), so that one that never starts costs nothing.
func (n *Node) addition(row *consensuspb.Member) plan {
	row = proto.CloneOf(row)
	row.PendingVoter, row.Learner = !row.Learner, true
	row.AutoPromote = !row.PendingVoter && (row.AutoPromote || n.cfg.PromoteLearners)
	return func() (*raftpb.ConfChange, error) {
		switch {
		case n.state.Members.Find(row.Id) != nil:
			return nil, nil
		case slices.Contains(n.state.Removed, row.Id):
			return nil, rpctypes.ErrGRPCMemberNotFound
		}
		if err := n.mayAdd(row.PendingVoter); err != nil {
			return nil, err
		}
		if n.urlTaken(row) {
			return nil, rpctypes.ErrGRPCPeerURLExist
		}
		if !row.PendingVoter && n.learners() >= n.cfg.LearnersMax {
			return nil, rpctypes.ErrGRPCTooManyLearners
		}
		return confChange(raftpb.ConfChangeAddLearnerNode, row)
	}
}

func (n *Node) relocation(id uint64, peerURLs []string) plan {
	return func() (*raftpb.ConfChange, error) {
		m := n.state.Members.Find(id)
		if m == nil {
			return nil, rpctypes.ErrGRPCMemberNotFound
		}
		row := membership.WithPeerURLs(m, peerURLs)
		if n.urlTaken(row) {
			return nil, rpctypes.ErrGRPCPeerURLExist
		}
		if proto.Equal(row, m) {
			return nil, nil
		}
		return confChange(raftpb.ConfChangeUpdateNode, row)
	}
}

func (n *Node) promotion(id uint64, again bool) plan {
	return func() (*raftpb.ConfChange, error) {
		m := n.state.Members.Find(id)
		switch {
		case m == nil:
			return nil, rpctypes.ErrGRPCMemberNotFound
		case !m.Learner && again:
			return nil, nil
		case !m.Learner || m.PendingVoter:
			return nil, rpctypes.ErrGRPCMemberNotLearner
		case n.behind(m) != "":
			return nil, rpctypes.ErrGRPCLearnerNotReady
		}
		return n.promote(m)
	}
}

// promote makes a voter of a member that is ready, if the quorum can bear it.
func (n *Node) promote(m *consensuspb.Member) (*raftpb.ConfChange, error) {
	if n.cfg.StrictReconfig && n.activeVoters()+1 < quorum(len(n.conf.GetVoters())+1) {
		return nil, errs.ErrMemberNotEnoughStarted
	}
	row := proto.CloneOf(m)
	row.Learner, row.PendingVoter, row.AutoPromote = false, false, false
	return confChange(raftpb.ConfChangeAddNode, row)
}

func (n *Node) removal(id uint64, again bool) plan {
	return func() (*raftpb.ConfChange, error) {
		m := n.state.Members.Find(id)
		if m == nil {
			if again && slices.Contains(n.state.Removed, id) {
				return nil, nil
			}
			return nil, rpctypes.ErrGRPCMemberNotFound
		}
		if err := n.mayRemove(m); err != nil {
			return nil, err
		}
		if id == n.cfg.ID.Member {
			if to := n.successor(nil); to != 0 {
				n.handOverTo(to, "this member is being removed")
				return nil, errs.ErrNotLeader
			}
		}
		return confChange(raftpb.ConfChangeRemoveNode, &consensuspb.Member{Id: id})
	}
}

// ListMembers returns a membership that has every change from before the call. As in changeMembers, it is on the local disk.
func (n *Node) ListMembers(ctx context.Context) (membership.State, error) {
	point, err := n.LeaderReadIndex(ctx)
	if err != nil {
		return membership.State{}, err
	}
	// What is committed is delivered a moment later.
	for {
		var state membership.State
		var delivered uint64
		if err := n.do(ctx, func() { state, delivered = n.state, n.delivered }); err != nil {
			return membership.State{}, err
		}
		if delivered >= uint64(point.Index) {
			return state, n.awaitSaved(ctx, state.Index)
		}
		if err := clock.Sleep(ctx, time.Millisecond); err != nil {
			return membership.State{}, err
		}
	}
}

func quorum(voters int) int { return voters/2 + 1 }

// urlTaken reports whether another member has one of the row's peer URLs.
func (n *Node) urlTaken(row *consensuspb.Member) bool {
	return slices.ContainsFunc(n.state.Members, func(m *consensuspb.Member) bool { return m.Id != row.Id && membership.ShareURL(m, row) })
}

// learners counts those that clients see as such.
func (n *Node) learners() (count int) {
	for _, m := range n.state.Members {
		if m.Learner && !m.PendingVoter {
			count++
		}
	}
	return count
}

// voters counts those that clients see as such, without one member, and how many
// of them have started. One that is pending has not.
func (n *Node) voters(without uint64) (all, started int) {
	for _, m := range n.state.Members {
		if m.Id == without || m.Learner && !m.PendingVoter {
			continue
		}
		all++
		// It is listed as started a moment after it was heard.
		if !m.PendingVoter && (m.Log != 0 || m.Id == n.cfg.ID.Member || n.cluster.selves[m.Id] != nil) {
			started++
		}
	}
	return all, started
}

func (n *Node) countVoters(counts func(id uint64) bool) (count int) {
	for _, id := range n.conf.GetVoters() {
		if counts(id) {
			count++
		}
	}
	return count
}

func (n *Node) activeVoters() int {
	return n.countVoters(func(id uint64) bool { return n.active(id, n.cfg.ElectionTicks) })
}

// active reports whether id is this member, or a peer that was heard within some ticks and is still connected.
func (n *Node) active(id uint64, ticks int) bool {
	return id == n.cfg.ID.Member || (n.heardWithin(id, ticks) && n.deps.Sender.Trouble(id) == "")
}

func (n *Node) heardWithin(id uint64, ticks int) bool {
	at, ok := n.cluster.heard[id]
	return ok && at >= n.deps.Clock.Now()-time.Duration(ticks)*n.cfg.Tick
}

// mayAdd holds etcd's check that enough members have started, which keeps scripts
// from piling up members. That enough of them are up, too, is asked when the new
// one is to become a voter, and not before: it is in no quorum yet, and may be
// there to replace the one that is down.
func (n *Node) mayAdd(voter bool) error {
	all, started := n.voters(0)
	if n.cfg.StrictReconfig && voter && !(started == 1 && all == 1) && started < quorum(all+1) {
		return errs.ErrMemberNotEnoughStarted
	}
	return nil
}

// mayRemove refuses a removal unless a quorum of the remaining voters has started and is active.
func (n *Node) mayRemove(m *consensuspb.Member) error {
	if !n.cfg.StrictReconfig || m.Learner {
		return nil
	}
	if all, started := n.voters(m.Id); started < quorum(all) {
		return errs.ErrMemberNotEnoughStarted
	}
	active := n.countVoters(func(id uint64) bool { return id != m.Id && n.active(id, n.cfg.ElectionTicks) })
	if active < quorum(len(n.conf.GetVoters())-1) {
		return rpctypes.ErrGRPCUnhealthy
	}
	return nil
}
