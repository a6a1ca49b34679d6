package cluster_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/services/lib/inproc"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// teller is a consensusd that says what the test makes it say.
type teller struct {
	consensuspb.UnimplementedConsensusServer
	server *inproc.Server
	heard  chan struct{} // one token: somebody was told
	stuck  atomic.Bool

	mu struct {
		sync.Mutex
		status  *consensuspb.Status
		changed chan struct{}
	}
}

func tell(t *testing.T, f *inproc.Fabric, addr string, s *consensuspb.Status) *teller {
	w := &teller{server: f.Server(addr), heard: make(chan struct{}, 1)}
	w.mu.changed = make(chan struct{})
	w.mu.status = s
	consensuspb.RegisterConsensusServer(w.server, w)
	t.Cleanup(w.server.Stop)
	return w
}

func (w *teller) say(s *consensuspb.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.status = s
	close(w.mu.changed)
	w.mu.changed = make(chan struct{})
}

func (w *teller) Observe(_ *consensuspb.ObserveRequest, stream consensuspb.Consensus_ObserveServer) error {
	for {
		w.mu.Lock()
		status, changed := w.mu.status, w.mu.changed
		w.mu.Unlock()
		if err := stream.Send(status); err != nil {
			return err
		}
		select {
		case w.heard <- struct{}{}:
		default:
		}
		for alive := true; alive; {
			select {
			case <-changed:
				alive = false
			case <-time.After(silence / 10):
				if w.stuck.Load() {
					continue
				}
				if err := stream.Send(&consensuspb.Status{}); err != nil {
					return err
				}
			case <-stream.Context().Done():
				return stream.Context().Err()
			}
		}
	}
}

// TestLeaderIsLeftWithinASecondAndTakenBack with the default limits, by a clock that a busy
// machine does not move. One that is stuck, partitioned or too busy to speak is silent on a
// connection that stands: nobody can tell these apart.
func TestLeaderIsLeftWithinASecondAndTakenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		one := tell(t, f, "c1", status(1, 4, 1))
		d := runWith(t, cluster.Config{Seeds: []string{"c1"}, Dialer: f})
		want := func(what string, led bool) {
			t.Helper()
			began := time.Now()
			until(t, d, what, func(v cluster.View) bool { return v.Led() == led })
			if took := time.Since(began); took > time.Second {
				t.Errorf("%s after %v", what, took)
			}
		}
		want("1 leads", true)
		one.stuck.Store(true)
		want("silent, it is left", false)
		one.stuck.Store(false)
		want("it is heard again", true)
		one.server.Stop()
		want("dead, it is left", false)
		tell(t, f, "c1", status(1, 4, 1))
		want("it is back", true)
	})
}

var members = []*consensuspb.Member{
	{Id: 1, ConsensusAddress: "c1", StoreAddress: "s1", LeaseAddress: "l1"},
	{Id: 2, ConsensusAddress: "c2", StoreAddress: "s2", LeaseAddress: "l2"},
	{Id: 3, ConsensusAddress: "c3", StoreAddress: "s3"},
}

func status(member, term, leader uint64) *consensuspb.Status {
	s := &consensuspb.Status{ClusterId: 7, MemberId: member, Epoch: 1, Term: term, Leader: leader, Publisher: leader, Commit: term, Members: members}
	if member == leader {
		s.Role = consensuspb.Status_LEADER
	}
	return s
}

// silence is long enough for a busy machine.
const silence = 300 * time.Millisecond

func run(t *testing.T, f *inproc.Fabric, seeds ...string) *cluster.Directory {
	return runWith(t, cluster.Config{Seeds: seeds, Dialer: f, ObserveRetryMin: time.Millisecond, ObserveRetryMax: 5 * time.Millisecond, SilenceMax: silence})
}

func runWith(t *testing.T, c cluster.Config) *cluster.Directory {
	d := cluster.New(c)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := d.Run(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("Run: %v", err)
		}
	}()
	t.Cleanup(func() { cancel(); <-done })
	return d
}

func until(t *testing.T, d *cluster.Directory, what string, holds func(cluster.View) bool) cluster.View {
	t.Helper()
	deadline := time.After(10 * time.Second)
	for {
		changed := d.Changed()
		v := d.View()
		if holds(v) {
			return v
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("never: %s; view %+v", what, v)
		}
	}
}

func TestOneSeedFindsAllMembers(t *testing.T) {
	f := inproc.NewFabric()
	for i := uint64(1); i <= 3; i++ {
		tell(t, f, members[i-1].ConsensusAddress, status(i, 4, 2))
	}
	d := run(t, f, "c1")
	v := until(t, d, "all reachable", func(v cluster.View) bool {
		return len(v.Members) == 3 && v.Members[0].Reachable && v.Members[1].Reachable && v.Members[2].Reachable
	})
	if v.ClusterID != 7 || v.Epoch != 1 || v.Term != 4 || v.Leader != 2 || v.Publisher != 2 || !v.Led() {
		t.Errorf("view %+v", v)
	}
	if _, err := d.Store(3); err != nil {
		t.Logf("no store serves here, the fabric says so: %v", err)
	}
	if _, err := d.Lessor(3); !errors.Is(err, errs.ErrNotReady) {
		t.Errorf("a member without a lessor: %v", err)
	}
	if _, err := d.Consensus(9); !errors.Is(err, errs.ErrNotReady) {
		t.Errorf("an unknown member: %v", err)
	}
}

func TestHigherTermOverrulesSilentLeader(t *testing.T) {
	f := inproc.NewFabric()
	tell(t, f, "c1", status(1, 4, 1)) // says nothing more, as if paused
	two := tell(t, f, "c2", status(2, 4, 1))
	tell(t, f, "c3", status(3, 4, 1))
	d := run(t, f, "c1", "c2", "c3")
	until(t, d, "1 leads", func(v cluster.View) bool { return v.Leader == 1 && v.Led() })
	two.say(status(2, 5, 2))
	until(t, d, "2 leads", func(v cluster.View) bool { return v.Leader == 2 && v.Led() })
}

func TestLeaderInAHigherTermNoLongerLeads(t *testing.T) {
	f := inproc.NewFabric()
	one := tell(t, f, "c1", status(1, 4, 1))
	tell(t, f, "c2", status(2, 4, 1))
	d := run(t, f, "c1", "c2")
	until(t, d, "1 leads", func(v cluster.View) bool { return v.Led() && v.Members[1].Reachable })
	one.say(status(1, 5, 0))
	until(t, d, "nobody leads", func(v cluster.View) bool { return v.Leader == 0 })
}

func TestLeadersOwnWordIsLast(t *testing.T) {
	f := inproc.NewFabric()
	one := tell(t, f, "c1", status(1, 4, 1))
	tell(t, f, "c2", status(2, 4, 1))
	tell(t, f, "c3", status(3, 4, 1))
	d := run(t, f, "c1", "c2", "c3")
	until(t, d, "1 leads", func(v cluster.View) bool { return v.Leader == 1 })
	one.say(status(1, 4, 0)) // it stepped down; the others do not know yet
	until(t, d, "nobody leads", func(v cluster.View) bool { return v.Leader == 0 })
}

func TestDeadLeaderIsNamedButNotLed(t *testing.T) {
	f := inproc.NewFabric()
	one := tell(t, f, "c1", status(1, 4, 1))
	tell(t, f, "c2", status(2, 4, 1))
	d := run(t, f, "c1", "c2")
	until(t, d, "1 leads and 2 has said so", func(v cluster.View) bool {
		two, ok := v.Member(2)
		return v.Led() && ok && two.Reachable
	})
	one.server.Stop()
	v := until(t, d, "1 is unreachable", func(v cluster.View) bool { return !v.Led() })
	if v.Leader != 1 {
		t.Errorf("leader %d, want 1 as member 2 still says", v.Leader)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Millisecond)
	defer cancel()
	if _, err := d.WaitLeader(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("WaitLeader: %v", err)
	}
	tell(t, f, "c1", status(1, 6, 1))
	if _, err := d.WaitLeader(context.Background()); err != nil {
		t.Error(err)
	}
}

func TestOtherClusterIsRefused(t *testing.T) {
	f := inproc.NewFabric()
	tell(t, f, "c1", status(1, 4, 1))
	d := run(t, f, "c1", "c2")
	until(t, d, "1 leads", cluster.View.Led)
	foreign := status(2, 99, 2)
	foreign.ClusterId = 8
	two := tell(t, f, "c2", foreign)
	<-two.heard
	tell(t, f, "c3", status(3, 5, 1))
	v := until(t, d, "term 5", func(v cluster.View) bool { return v.Term == 5 })
	if v.ClusterID != 7 {
		t.Errorf("view %+v", v)
	}
}

// TestRunEndsWhenAnotherHistoryHasReplacedAll, and not while a member of the known one is there.
func TestRunEndsWhenAnotherHistoryHasReplacedAll(t *testing.T) {
	for name, replace := range map[string]func(*consensuspb.Status){
		"another log": func(s *consensuspb.Status) { s.Log++ },
		"other members, who list another log": func(s *consensuspb.Status) {
			s.MemberId += 10
			s.Members[0].Log++
		},
		"another cluster": func(s *consensuspb.Status) { s.ClusterId++ },
	} {
		t.Run(name, func(t *testing.T) {
			of := func(member, term uint64, replaced bool) *consensuspb.Status {
				s := status(member, term, 1)
				s.Members = []*consensuspb.Member{{Id: 1, ConsensusAddress: "c1", Log: 100}, {Id: 2, ConsensusAddress: "c2", Log: 200}}
				if s.Log = 100 * member; replaced {
					replace(s)
				}
				return s
			}
			f := inproc.NewFabric()
			one, two := tell(t, f, "c1", of(1, 4, false)), tell(t, f, "c2", of(2, 4, false))
			d := cluster.New(cluster.Config{Seeds: []string{"c1", "c2"}, Dialer: f, SilenceMax: time.Minute})
			ended := make(chan error, 1)
			go func() { ended <- d.Run(t.Context()) }()
			until(t, d, "both are there", func(v cluster.View) bool { return v.Led() && v.Members[1].Reachable })
			one.say(of(1, 9, true))
			until(t, d, "the leader is refused", func(v cluster.View) bool { return !v.Led() })
			two.say(of(2, 5, false))
			until(t, d, "the other is still heard", func(v cluster.View) bool { return v.Term == 5 })
			two.say(of(2, 9, true))
			select {
			case err := <-ended:
				if !errors.Is(err, cluster.ErrReplaced) {
					t.Error(err)
				}
			case <-time.After(10 * time.Second):
				t.Errorf("it goes on with %+v", d.View())
			}
		})
	}
}

// recovered is the status of member 1 after a forced recovery: it leads a later epoch alone.
func recovered() *consensuspb.Status {
	s := status(1, 9, 1)
	s.Epoch, s.History, s.Members = 2, 77, members[:1]
	return s
}

func TestLaterEpochIsFollowedOnlyWhenTheKnownHistoryIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		tell(t, f, "c1", recovered())
		two, three := tell(t, f, "c2", status(2, 4, 2)), tell(t, f, "c3", status(3, 4, 2))
		d := run(t, f, "c1", "c2", "c3")
		local := runWith(t, cluster.Config{Seeds: []string{"c2", "c3"}, Local: "c1", Dialer: f})
		synctest.Wait()
		if v := d.View(); v.Epoch != 1 || v.Leader != 2 {
			t.Errorf("the majority is not followed: %+v", v)
		}
		if v := local.View(); v.Epoch != 2 || v.Leader != 1 {
			t.Errorf("the local member is not followed: %+v", v)
		}
		two.server.Stop()
		time.Sleep(10 * silence)
		if v := d.View(); v.Epoch != 1 {
			t.Errorf("switched while a member is reachable: %+v", v)
		}
		three.server.Stop()
		time.Sleep(silence)
		if v := d.View(); v.Epoch != 1 {
			t.Errorf("switched after a short outage: %+v", v)
		}
		until(t, d, "the later epoch", func(v cluster.View) bool { return v.Epoch == 2 && v.HistoryID == 77 && v.Led() })
	})
}

func TestRunEndsWhenItStartedWithALeaderlessHistory(t *testing.T) {
	for name, c := range map[string]struct {
		first, configured uint64 // the cluster of the first member that answers, and that of the Config
		members           int    // the size of the cluster that has a leader; only its third member is at c3
		answering         int    // the number of its members that answer
		want              error
	}{
		"the same cluster":                      {7, 0, 3, 1, cluster.ErrReplaced},
		"another cluster":                       {8, 0, 3, 1, cluster.ErrReplaced},
		"the configured cluster":                {8, 8, 3, 2, context.DeadlineExceeded},
		"an unrelated cluster":                  {8, 0, 2, 1, context.DeadlineExceeded},
		"a cluster that has removed the member": {8, 0, 2, 2, cluster.ErrReplaced},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			f := inproc.NewFabric()
			restored := status(3, 1, 0)
			restored.Epoch = 2
			restored.ClusterId = c.first
			tell(t, f, "c3", restored)
			d := cluster.New(cluster.Config{Seeds: []string{"c3", "c1"}, ClusterID: c.configured, Dialer: f})
			ended := make(chan error, 1)
			go func() { ended <- d.Run(ctx) }()
			until(t, d, "the only member", func(v cluster.View) bool { return v.Epoch == 2 })
			for _, member := range members[:c.answering] {
				led := status(member.Id, 4, 1)
				led.Members = members[:c.members]
				tell(t, f, member.ConsensusAddress, led)
			}
			err := <-ended
			if !errors.Is(err, c.want) {
				t.Errorf("%s: Run returned %v, want %v", name, err, c.want)
			}
		})
	}
}

// The Directory starts just before a tick of its aligned ticker, which must not end the wait.
func TestSilentSeedIsAwaitedForSilenceMax(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := inproc.NewFabric()
		tell(t, f, "c1", status(1, 4, 0))
		tell(t, f, "c2", &consensuspb.Status{}) // sends signs of life, but no status
		time.Sleep(900 * time.Millisecond)
		began := time.Now()
		d := runWith(t, cluster.Config{Seeds: []string{"c1", "c2"}, Dialer: f})
		until(t, d, "the history of c1 is chosen", func(v cluster.View) bool { return v.ClusterID == 7 })
		if took := time.Since(began); took != time.Second {
			t.Errorf("waited %v for the silent seed, want 1s", took)
		}
	})
}

// A member reports a change of the membership before it reports the commit index of that change.
func TestLaterMembershipWinsAtTheSameCommitIndex(t *testing.T) {
	f := inproc.NewFabric()
	one := tell(t, f, "c1", status(1, 4, 1))
	tell(t, f, "c3", status(3, 4, 1))
	d := run(t, f, "c1", "c3")
	until(t, d, "member 3 is reachable", func(v cluster.View) bool { return len(v.Members) == 3 && v.Members[2].Reachable })
	removed := status(1, 4, 1)
	removed.Members, removed.MembersIndex = members[:2], removed.Commit+1
	one.say(removed)
	until(t, d, "member 3 is removed", func(v cluster.View) bool { return len(v.Members) == 2 && v.MembersIndex == removed.MembersIndex })
}
