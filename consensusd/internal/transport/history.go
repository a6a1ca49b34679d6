package transport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/peerpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

const (
	// verifyTimeout bounds the status request that verifies a peer's rejection.
	verifyTimeout = 5 * time.Second
	// otherHistoryLogInterval is the minimum time between two log lines about other histories.
	otherHistoryLogInterval = time.Minute
)

const (
	otherHistoryText = "a peer has a different history, so this member and the peer refuse each other: one of them was restored, " +
		"recovered or bootstrapped separately; keep both data directories until you know which history has your data"
	otherSeedText = "a peer was restored or imported from different data, so this member and the peer refuse each other and keep their data. " +
		"Stop the member that has the wrong data. If it imported etcd's files, move its consensus and store directories away and start it again. " +
		"If it was restored, move its data directory away, and restore it from the same file and with the same --bump-revision as the others. " +
		"If it is still refused, run quartet member replace"
)

func (t *Transport) history(r *roster) logid.History {
	return logid.History{Epoch: logid.Epoch(t.id.Epoch), ID: r.members.History, Seed: t.id.Seed}
}

// fromOtherHistory reports whether a batch was sent in a different history. A member with a new
// log has no history ID yet. It recognizes an established history by the log number that the
// sender expects it to have.
func (t *Transport) fromOtherHistory(r *roster, batch *peerpb.Messages) bool {
	return t.history(r).Differs(logid.History{Epoch: logid.Epoch(batch.Epoch), ID: batch.History, Seed: batch.Seed}) ||
		batch.ToLog != 0 && batch.ToLog != t.id.Log
}

// logOtherHistory reports a peer of a different history, at a limited rate. seed is the peer's seed ID, or 0
// if it is unknown.
func (t *Transport) logOtherHistory(peer, seed uint64) {
	r := t.roster.Load()
	text, logged := otherHistoryText, &t.otherHistoryLogged
	if t.history(r).Differs(logid.History{Seed: seed}) {
		text, logged = otherSeedText, &t.otherSeedLogged
	}
	now, last := time.Now(), logged.Load()
	if last != nil && now.Sub(*last) < otherHistoryLogInterval || !logged.CompareAndSwap(last, &now) {
		return
	}
	t.log.Error(text, "peer", fmt.Sprintf("%x", peer), "history", t.history(r).String(), "seed", fmt.Sprintf("%x", t.id.Seed))
}

// verify checks a peer's claim that this member was removed or has lost its log. It returns the
// claim if the peer's membership supports it and belongs to this member's history. Otherwise it
// returns an error that does not stop the member.
func (s *sender) verify(ctx context.Context, claim error) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	t := s.transport
	conn, err := t.dialer.Dial(s.peer.address, s.class)
	if err != nil {
		return err
	}
	ctx = t.history(t.roster.Load()).Outgoing(ctx) // a closed peer port shows its status only to those who know its history
	peer, err := consensuspb.NewConsensusClient(conn).GetStatus(ctx, &consensuspb.GetStatusRequest{})
	if err != nil {
		return err
	}
	if !t.sharesHistory(peer) {
		return errs.ErrOtherHistory
	}
	otherLog := func(m *consensuspb.Member) bool { return m.Id == t.id.Member && m.Log != 0 && m.Log != t.id.Log }
	if errors.Is(claim, errs.ErrMemberRemoved) && slices.Contains(peer.Removed, t.id.Member) ||
		errors.Is(claim, errs.ErrLogLost) && slices.ContainsFunc(peer.Members, otherLog) {
		return claim
	}
	return errs.ErrNotReady // the peer's membership has changed since the claim
}

// sharesHistory reports whether a peer's membership applies to this member.
func (t *Transport) sharesHistory(peer *consensuspb.Status) bool {
	r := t.roster.Load()
	local, remote := t.history(r), logid.HistoryOf(peer)
	if peer.ClusterId != t.id.Cluster {
		return false
	}
	if t.logIsNew() {
		return true
	}
	if local.Epoch != remote.Epoch || local.Differs(remote) {
		return false
	}
	if local.ID != 0 {
		return local.ID == remote.ID
	}
	// Without a history ID, the log numbers in the membership identify the history.
	for _, m := range r.members.Members {
		if m.Id == peer.MemberId && m.Log != 0 {
			return m.Log == peer.Log
		}
	}
	return slices.ContainsFunc(peer.Members, func(m *consensuspb.Member) bool {
		return m.Log != 0 && m.Log == r.members.Members.Find(m.Id).GetLog()
	})
}

// logIsNew reports whether the log has no history of its own: no leader has written to it, and it does
// not continue from a restore. The membership of any epoch of the cluster then applies to this member.
func (t *Transport) logIsNew() bool {
	return t.id.Epoch <= 1 && !t.roster.Load().members.Established()
}
