package consensusd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/consensusd/internal/bootstrap"
	"github.com/quartet-kv/quartet/consensusd/internal/heal"
	"github.com/quartet-kv/quartet/consensusd/internal/transport"
)

// disputeInterval is the minimum time between two examinations of the same peer.
const disputeInterval = 250 * time.Millisecond

// settleDisputes examines the peers that cannot exchange Raft messages with the instance, and the leaders of past
// terms, until ctx ends. It stops the instance if heal.Judge finds a fault in the local log.
func (in *instance) settleDisputes(ctx context.Context) {
	var logged time.Time
	examined := make(map[uint64]time.Time)
	for {
		var d transport.Dispute
		select {
		case d = <-in.transport.Disputes():
		case d.Peer = <-in.node.StaleLeaders():
		case <-ctx.Done():
			return
		}
		if time.Since(examined[d.Peer.Id]) < disputeInterval {
			continue
		}
		fault, peer := in.judge(ctx, d), fmt.Sprintf("%x", d.Peer.Id)
		examined[d.Peer.Id] = time.Now()
		if fault != "" {
			in.log.Error("this member stops serving and keeps its files", "cause", string(fault), "peer", peer, "peer-name", d.Peer.Name)
			in.giveUp(fault)
			return
		}
		if d.Conflict && time.Since(logged) >= waitLogInterval {
			logged = time.Now()
			in.log.Error("this member and a peer have different committed entries, as after a rollback of disks; "+
				"they refuse each other, and a member without a quorum gives up its log once the other side has one. "+
				"Only if all members run and reach each other, and quartet status with all their endpoints finds no quorum, stop them all. "+
				"Start the one whose data you want with --force-new-cluster (consensusd: quartet member recover), and the others with their directories moved away",
				"peer", peer, "peer-name", d.Peer.Name)
		}
	}
}

// judge examines a peer, and returns the fault of the local log. It returns "" if the member continues, which includes
// a peer that does not respond.
func (in *instance) judge(ctx context.Context, d transport.Dispute) heal.Fault {
	// The term is read first, because the peer may be deposed right after a quorum has confirmed it.
	committedTerm, _ := in.storage.Term(in.hub.Ready()) // 0 after an error
	evidence, err := in.peers.Examine(ctx, d.Peer)
	if err != nil {
		return ""
	}
	if evidence.Peer.MemberId == d.Peer.Id {
		evidence.Conflict = d.Conflict
		evidence.CommittedTerm = committedTerm
	}
	evidence.Local, err = in.status()
	if err != nil {
		return ""
	}
	return heal.Judge(evidence)
}

// giveUp stops the instance permanently.
func (in *instance) giveUp(fault heal.Fault) {
	id := in.storage.ID
	v := &bootstrap.Verdict{Fault: fault, Member: id.Member, Epoch: id.Epoch, Log: id.Log}
	in.verdict.Store(v)
	in.node.Expelled(errors.Join(v, in.dir.WriteVerdict(v)))
}
