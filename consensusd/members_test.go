package consensusd_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

func (c *cluster) waitVoter(m *member) {
	c.t.Helper()
	c.eventually(m.addr+" votes", func() bool {
		st := c.members[0].status()
		i := slices.IndexFunc(st.Members, func(row *consensuspb.Member) bool { return row.Name == m.addr })
		return i >= 0 && !st.Members[i].Learner
	})
}

func TestClusterGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	var want []string
	for i := range 3 {
		want = append(want, fmt.Sprint("before ", i))
		propose(t, c.leader(), want[len(want)-1])
		c.waitVoter(c.grow())
	}
	propose(t, c.leader(), "all")
	want = append(want, "all")
	for _, m := range c.members {
		c.eventually("delivery to "+m.addr, func() bool { return slices.Equal(m.store.payloads(), want) })
	}
	// The first one goes, which may lead.
	first := c.members[0]
	id := first.status().MemberId
	c.members = c.members[1:]
	again := false
	c.eventually("it is removed", func() bool {
		for _, m := range c.members {
			if _, err := m.operator().RemoveMember(c.ctx, &consensuspb.RemoveMemberRequest{Id: id, Again: again}); err == nil {
				return true
			}
			again = true
		}
		_, err := first.operator().RemoveMember(c.ctx, &consensuspb.RemoveMemberRequest{Id: id, Again: again})
		return err == nil
	})
	if err := <-first.ended; !errors.Is(err, errs.ErrMemberRemoved) {
		t.Errorf("the removed member ended with %v", err)
	}
	first.clear()
	first.start()
	if err := <-first.ended; !errors.Is(err, errs.ErrMemberRemoved) {
		t.Errorf("started again it ended with %v", err)
	}
	first.clear()
	propose(t, c.leader(), "without the first")
	if st := c.leader().status(); len(st.Members) != 3 || !slices.Equal(st.Removed, []uint64{id}) {
		t.Errorf("membership is %v", st)
	}
}

func TestPromotionWaitsBrieflyForTheLearner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		leader := c.leader().operator()
		added, err := leader.AddMember(c.ctx, &consensuspb.AddMemberRequest{PeerUrls: []string{"m2"}, Learner: true})
		if err != nil {
			t.Fatal(err)
		}
		promote := func(timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(c.ctx, timeout)
			defer cancel()
			_, err := leader.PromoteMember(ctx, &consensuspb.PromoteMemberRequest{Id: added.Id})
			return err
		}
		for _, timeout := range []time.Duration{time.Second / 2, time.Minute} {
			start := time.Now()
			if err := promote(timeout); !errors.Is(err, rpctypes.ErrGRPCLearnerNotReady) || time.Since(start) > 2*time.Second {
				t.Errorf("before the learner's start, with a timeout of %v: %v after %v", timeout, err, time.Since(start))
			}
		}
		c.join("m2")
		if err := promote(time.Minute); err != nil {
			t.Errorf("right after the learner's start: %v", err)
		}
	})
}

// What a member acknowledged is gone with its log; it must not vote as if it
// had never promised anything.
func TestMemberWithoutItsLogIsRefused(t *testing.T) {
	c := newCluster(t, 3)
	lead := c.leader()
	c.eventually("all are listed as started", func() bool {
		return !slices.ContainsFunc(lead.status().Members, func(m *consensuspb.Member) bool { return m.Log == 0 })
	})
	lost := c.members[0]
	lost.kill()
	lost.cfg.DataDir = t.TempDir()
	lost.start()
	if err := <-lost.ended; !errors.Is(err, errs.ErrLogLost) {
		t.Errorf("it ended with %v", err)
	}
	lost.clear()
}

func TestStrangerCannotJoin(t *testing.T) {
	c := newCluster(t, 1)
	c.leader()
	cfg := c.members[0].cfg
	cfg.Name, cfg.DataDir, cfg.Join = "stranger", t.TempDir(), true
	cfg.Members = append(slices.Clip(cfg.Members), consensusd.Member{Name: "stranger", PeerURLs: []string{"stranger"}})
	_, err := consensusd.New(cfg, consensusd.Deps{Log: discard, Metrics: newRegistry(), Dialer: c.fabric})
	if err == nil || !strings.Contains(err.Error(), "add it first") {
		t.Errorf("got %v", err)
	}
}
