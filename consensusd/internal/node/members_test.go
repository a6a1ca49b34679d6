package node_test

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/consensusd/internal/membership"
	"github.com/quartet-kv/quartet/consensusd/internal/node"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

func row(id uint64) *consensuspb.Member {
	return &consensuspb.Member{Id: id, PeerUrls: []string{fmt.Sprintf("http://m%d", id)}}
}

func (w *world) addMember(row *consensuspb.Member) (membership.State, error) {
	lead := w.waitLeader()
	return w.answer(lead.node.Change(node.Addition(lead.node, row)))
}

func (w *world) removeMember(id uint64) (membership.State, error) {
	lead := w.waitLeader()
	return w.answer(lead.node.Change(node.Removal(lead.node, id, false)))
}

func (w *world) promoteMember(id uint64) (membership.State, error) {
	lead := w.waitLeader()
	return w.answer(lead.node.Change(node.Promotion(lead.node, id, false)))
}

// listed waits until every member has said who it is.
func (w *world) listed() {
	w.t.Helper()
	w.until("every member is listed as started", 2*electionTicks, func() bool {
		lead := w.leader()
		if lead == nil {
			return false
		}
		st, _ := lead.node.Observe()
		for _, m := range st.Members {
			if m.Log == 0 {
				return false
			}
		}
		return true
	})
}

// An added voter that never starts costs nothing: the old quorum goes on, even
// of one.
func TestVoterThatNeverStartsCostsNothing(t *testing.T) {
	for _, members := range []int{1, 2, 3} {
		w := newWorld(t, 1, members)
		w.listed()
		if _, err := w.addMember(row(9)); err != nil {
			t.Fatal(err)
		}
		for range 5 * electionTicks {
			w.tick()
		}
		lead := w.waitLeader()
		if err := lead.node.Offer([]byte("after")); err != nil {
			t.Fatal(err)
		}
		w.settle()
		if !lead.store.has("after") {
			t.Errorf("%d members commit nothing beside one that never started", members)
		}
		if s, err := w.removeMember(9); err != nil || len(s.Members) != members {
			t.Errorf("removed: %v, %v", s, err)
		}
	}
}

func TestClusterGrows(t *testing.T) {
	w := newWorld(t, 1, 1)
	w.listed()
	for id := uint64(2); id <= 5; id++ {
		s, err := w.addMember(row(id))
		if err != nil {
			t.Fatal(err)
		}
		if m := s.Members.Find(id); !m.PendingVoter {
			t.Fatalf("added as %v", m)
		}
		w.add(id).join(s)
		w.until(fmt.Sprintf("member %d votes", id), 10*electionTicks, func() bool {
			st, _ := w.machines[0].node.Observe()
			m := membership.List(st.Members).Find(id)
			return !m.Learner && !m.PendingVoter && m.Name == fmt.Sprintf("m%d", id)
		})
	}
	// The five are a quorum of three.
	w.machines[0].crash()
	w.machines[1].crash()
	lead := w.waitLeader()
	if err := lead.node.Offer([]byte("x")); err != nil {
		t.Fatal(err)
	}
	w.settle()
	if !lead.store.has("x") {
		t.Error("three of five commit nothing")
	}
}

func TestRulesOfMembership(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	want := func(what string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	learner := row(7)
	learner.Learner = true
	s, err := w.addMember(learner)
	want("a learner", err, nil)
	again, err := w.addMember(learner)
	want("the same once more", err, nil)
	if again.Index != s.Index {
		t.Error("the same member was added twice")
	}
	twin := row(8)
	twin.PeerUrls = learner.PeerUrls
	_, err = w.addMember(twin)
	want("another at the same URL", err, rpctypes.ErrGRPCPeerURLExist)
	second := row(8)
	second.Learner = true
	_, err = w.addMember(second)
	want("a second learner", err, rpctypes.ErrGRPCTooManyLearners)
	_, err = w.promoteMember(7)
	want("promote one that has not started", err, rpctypes.ErrGRPCLearnerNotReady)
	_, err = w.promoteMember(1)
	want("promote a voter", err, rpctypes.ErrGRPCMemberNotLearner)
	_, err = w.promoteMember(99)
	want("promote nobody", err, rpctypes.ErrGRPCMemberNotFound)
	_, err = w.removeMember(99)
	want("remove nobody", err, rpctypes.ErrGRPCMemberNotFound)
	lead := w.waitLeader()
	update := func(id uint64, url string) error {
		_, err := w.answer(lead.node.Change(node.Relocation(lead.node, id, []string{url})))
		return err
	}
	want("move nobody", update(99, "http://x"), rpctypes.ErrGRPCMemberNotFound)
	want("move to another's URL", update(1, learner.PeerUrls[0]), rpctypes.ErrGRPCPeerURLExist)
	want("move a learner", update(7, "http://x"), nil)
	if st, _ := lead.node.Observe(); !membership.List(st.Members).Find(7).Learner {
		t.Error("a new URL made a voter")
	}
	w.add(7).join(s)
	w.listed()
	for range 2 * electionTicks {
		w.tick()
	}
	if st, _ := lead.node.Observe(); !membership.List(st.Members).Find(7).Learner {
		t.Error("a plain learner was promoted by itself")
	}
	_, err = w.promoteMember(7)
	want("promote one that is ready", err, nil)
	s, err = w.removeMember(7)
	want("remove it", err, nil)
	_, err = w.addMember(learner)
	want("bring it back", err, rpctypes.ErrGRPCMemberNotFound)
	if len(s.Removed) != 1 {
		t.Errorf("removed: %v", s.Removed)
	}
}

func TestQuorumIsProtected(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	down := w.machines[lead.id%3]
	other := w.machines[(lead.id+1)%3]
	down.crash()
	for range electionTicks + 1 {
		w.tick()
	}
	if _, err := w.removeMember(other.id); !errors.Is(err, rpctypes.ErrGRPCUnhealthy) {
		t.Errorf("removed one of two that are left of three: %v", err)
	}
	if _, err := w.removeMember(down.id); err != nil {
		t.Errorf("remove the one that is down: %v", err)
	}
	if _, err := w.removeMember(other.id); err != nil {
		t.Errorf("two become one: %v", err)
	}
	if _, err := w.removeMember(lead.id); !errors.Is(err, errs.ErrMemberNotEnoughStarted) {
		t.Errorf("removed the last: %v", err)
	}
}

func TestRemovedLeaderHandsOver(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	if _, err := w.removeMember(lead.id); !errors.Is(err, errs.ErrNotLeader) {
		t.Fatalf("got %v", err)
	}
	w.until("another leads", electionTicks, func() bool { return w.leader() != nil && w.leader() != lead })
	if _, err := w.removeMember(lead.id); err != nil {
		t.Fatal(err)
	}
	var end error
	w.until("the removed member ends", 3*electionTicks, func() bool {
		end = lead.node.Ended()
		return end != nil
	})
	if !errors.Is(end, errs.ErrMemberRemoved) {
		t.Errorf("it ends with %v", end)
	}
	lead.start(nil)
	for range electionTicks + 1 {
		w.tick()
	}
	if end := lead.node.Ended(); !errors.Is(end, errs.ErrMemberRemoved) {
		t.Errorf("started again it ends with %v", end)
	}
}

// The leader has heard the stopped member within the last tick.
func TestDisconnectedMemberCountsForNoChange(t *testing.T) {
	for name, test := range map[string]struct {
		stopped []int // indexes of the two followers and the learner
		remove  bool  // the first follower, instead of promoting the learner
		want    error
	}{
		"remove the other voter":      {[]int{1}, true, rpctypes.ErrGRPCUnhealthy},
		"remove the stopped voter":    {[]int{0}, true, nil},
		"promote the stopped learner": {[]int{2}, false, rpctypes.ErrGRPCLearnerNotReady},
		"promote without a quorum":    {[]int{0, 1}, false, errs.ErrMemberNotEnoughStarted},
		"promote with a quorum":       {[]int{0}, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, 3)
			w.listed()
			learner := row(9)
			learner.Learner = true
			state, err := w.addMember(learner)
			if err != nil {
				t.Fatal(err)
			}
			w.add(learner.Id).join(state)
			w.run(2 * electionTicks)
			others := w.followers(w.waitLeader())
			for _, i := range test.stopped {
				others[i].crash()
				others[i].trouble = "connection refused"
			}
			if test.remove {
				_, err = w.removeMember(others[0].id)
			} else {
				_, err = w.promoteMember(learner.Id)
			}
			if !errors.Is(err, test.want) {
				t.Errorf("the change returned %v, want %v", err, test.want)
			}
		})
	}
}

func TestDisconnectedMemberIsNoSuccessor(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	others := w.followers(lead)
	others[0].crash()
	others[0].trouble = "connection refused"
	lead.node.HandOver()
	w.until("the running follower leads", 2, func() bool { return w.leader() == others[1] })
}
