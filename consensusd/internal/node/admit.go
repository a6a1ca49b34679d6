package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// repairWindow is the period in which the replacements of a member are counted.
const repairWindow = 24 * time.Hour

// moveSilence is how long a member must be silent before a process at other peer URLs may replace it. That
// process may have the member's name by mistake, and must not take over during a restart.
const moveSilence = time.Minute

// Admit gives a member without a log a vacant row, and then removes the row that the member replaces. The
// addition comes first, so that an interrupted replacement never looks like a removal by an operator.
func (n *Node) Admit(ctx context.Context, r *consensuspb.AdmitRequest) error {
	step := n.admission(r, rand.Uint64()>>1|1, time.Now())
	_, err := n.changeMembers(ctx, step)
	if err == nil {
		_, err = n.changeMembers(ctx, step)
	}
	return err
}

// admission plans the next step of Admit. A new row gets the ID id.
func (n *Node) admission(r *consensuspb.AdmitRequest, id uint64, now time.Time) plan {
	return func() (*raftpb.ConfChange, error) {
		self := r.Member
		vacant, old := n.state.Members.Match(self)
		row := &consensuspb.Member{
			Id: id, Name: self.Name, PeerUrls: self.PeerUrls, ConsensusAddress: self.ConsensusAddress, Learner: true, PendingVoter: true,
			Token: self.Token,
		}
		switch {
		case r.History != n.state.History:
			return nil, refusal("the cluster has changed since the request was made")
		case len(old) > 1:
			return nil, refusal("the name and the peer URLs belong to the two members %x and %x; check the flags, or remove one of them", old[0].Id, old[1].Id)
		case len(old) == 0 && vacant != nil:
			return nil, nil
		case len(old) == 0 && r.ReplaceOnly:
			return nil, errs.ErrMemberRemoved
		case len(old) == 0 && n.mayAdd(true) != nil:
			return nil, refusal("other new members must become voters first")
		case len(old) == 0:
			n.deps.Log.Info("adding a member at its own request", "peer", fmt.Sprintf("%x", id), "name", self.Name)
			return confChange(raftpb.ConfChangeAddLearnerNode, row)
		}
		if err := n.mayReplace(old[0], self, vacant != nil); err != nil {
			return nil, err
		}
		if vacant != nil {
			n.deps.Log.Info("replacing a member at its own request", "name", self.Name,
				"peer", fmt.Sprintf("%x", old[0].Id), "replacement", fmt.Sprintf("%x", vacant.Id), "cause", self.ReplaceCause)
			return confChange(raftpb.ConfChangeRemoveNode, &consensuspb.Member{Id: old[0].Id})
		}
		if err := inherit(row, old[0], r, now); err != nil {
			return nil, err
		}
		return confChange(raftpb.ConfChangeAddLearnerNode, row)
	}
}

// mayReplace returns why self cannot replace the member old now. begun is true if self has a row.
func (n *Node) mayReplace(old, self *consensuspb.Member, begun bool) error {
	ticks := n.cfg.ElectionTicks
	switch {
	case n.responds(old):
		return refusal("the member %x has the same name or peer URL, and still responds", old.Id)
	case n.deps.Clock.Now()-n.ledSince < time.Duration(ticks)*n.cfg.Tick:
		return refusal("the new leader does not know yet whether the member %x responds", old.Id)
	case !membership.SameURLs(old, self) && n.deps.Clock.Now()-max(n.ledSince, n.cluster.heard[old.Id]) < moveSilence:
		return refusal("the member %x has other peer URLs, so it must be silent for %v first", old.Id, moveSilence)
	case n.activeVoters() < quorum(len(n.conf.GetVoters())):
		return refusal("the other members are not a healthy quorum")
	}
	for _, m := range n.state.Members {
		repairing := m.PendingVoter && len(m.Replaced) > 0 && (n.heardWithin(m.Id, ticks) || n.sinceChange < ticks)
		if repairing && m != old && !begun {
			return refusal("the repair of the member %q must finish first", m.Name)
		}
	}
	return nil
}

// maybeCancelReplacement removes the vacant row of a member that responds again under its old ID. The member's log
// has then returned between the two steps of Admit, and nobody would ever use the row. It is called each tick.
func (n *Node) maybeCancelReplacement() {
	if !n.leads() || len(n.changes) > 0 {
		return
	}
	for _, m := range n.state.Members {
		if !n.abandoned(m) {
			continue
		}
		n.queueChange(&change{done: make(chan changed, 1), plan: func() (*raftpb.ConfChange, error) {
			if !n.abandoned(n.state.Members.Find(m.Id)) {
				return nil, nil
			}
			n.deps.Log.Info("canceling the replacement of a member that responds again", "name", m.Name, "replacement", fmt.Sprintf("%x", m.Id))
			return confChange(raftpb.ConfChangeRemoveNode, &consensuspb.Member{Id: m.Id})
		}})
		return
	}
}

// abandoned reports whether row is vacant, and was added to replace a member that responds. Only Admit
// gives two rows the same peer URLs.
func (n *Node) abandoned(row *consensuspb.Member) bool {
	if !row.GetLearner() || row.Log != 0 {
		return false
	}
	_, old := n.state.Members.Match(row)
	return len(old) == 1 && old[0] != row && membership.SameURLs(old[0], row) && n.responds(old[0])
}

func (n *Node) responds(m *consensuspb.Member) bool {
	return m.Id == n.cfg.ID.Member || n.heardWithin(m.Id, n.cfg.ElectionTicks)
}

// inherit gives row the role and the repair record of the member that it replaces. The record is part of the
// membership, because the member's own disk cannot be trusted with it. A member that never started, or whose
// last repair is unfinished, needs no further repair.
func inherit(row, old *consensuspb.Member, r *consensuspb.AdmitRequest, now time.Time) error {
	row.PendingVoter, row.AutoPromote = !old.Learner || old.PendingVoter, old.AutoPromote
	row.Replaced, row.ReplaceCause = old.Replaced, old.ReplaceCause
	if old.Log == 0 || old.PendingVoter {
		return nil
	}
	recent := slices.DeleteFunc(slices.Clone(old.Replaced), func(at int64) bool { return now.Sub(time.Unix(at, 0)).Abs() >= repairWindow })
	if int64(len(recent)) >= r.RepairsPerDay {
		return refusal("the member has replaced itself %d times within 24 hours, which is the limit of --repairs-per-day; "+
			"check its disk, and then restart it with a higher limit", len(recent))
	}
	row.Replaced, row.ReplaceCause = append(recent, now.Unix()), r.Member.ReplaceCause
	return nil
}

func refusal(format string, args ...any) error {
	return status.Errorf(codes.FailedPrecondition, format, args...)
}
