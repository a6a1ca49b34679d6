package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// viewOfThree returns the View of the reachable members 1 to 3.
func viewOfThree(leader, ejected uint64) View {
	v := View{Leader: leader}
	for id := uint64(1); id <= 3; id++ {
		m := Member{Member: &consensuspb.Member{Id: id}, Reachable: true, StoreEjected: id == ejected}
		if m.StoreEjected {
			m.storeFailed = time.Now()
		}
		v.Members = append(v.Members, m)
	}
	return v
}

func penalized(d *Directory, daemon Daemon) []uint64 {
	return slices.DeleteFunc([]uint64{1, 2, 3}, func(id uint64) bool { return !d.Penalties().Has(daemon, id) })
}

// reply is how a server treats every call.
type reply struct {
	after time.Duration
	err   error
}

func TestAsk(t *testing.T) {
	const slow = 10 * Patience
	hangs, broken, refuses := reply{after: time.Hour}, reply{err: errs.ErrNotReady}, reply{err: ErrRefused}
	for name, c := range map[string]struct {
		request   Request
		replies   [3]reply
		later     View // published after Patience/2, if it has members
		winner    uint64
		err       error
		took      time.Duration
		asked     []uint64
		penalized []uint64
	}{
		"the first answers": {winner: 1, asked: []uint64{1}},
		"an error is an answer": {
			replies: [3]reply{{err: rpctypes.ErrGRPCCompacted}}, winner: 1, err: rpctypes.ErrGRPCCompacted, asked: []uint64{1},
		},
		"a failure and a refusal": {replies: [3]reply{broken, refuses}, winner: 3, asked: []uint64{1, 2, 3}, penalized: []uint64{1}},
		"all fail": {
			replies: [3]reply{broken, broken, broken}, err: errs.ErrNotReady, asked: []uint64{1, 2, 3}, penalized: []uint64{1, 2, 3},
		},
		"the first hangs": {replies: [3]reply{hangs}, winner: 2, took: Patience, asked: []uint64{1, 2}, penalized: []uint64{1}},
		"all are slow":    {replies: [3]reply{{after: slow}, {after: slow}, {after: slow}}, winner: 1, took: slow, asked: []uint64{1, 2, 3}},
		"only the slow one can answer": {
			replies: [3]reply{{after: slow}, refuses, refuses}, winner: 1, took: slow, asked: []uint64{1, 2, 3},
		},
		"an overdue request": {request: Request{Overdue: 1}, replies: [3]reply{hangs}, winner: 2, asked: []uint64{1, 2}, penalized: []uint64{1}},
		"long work":          {request: Request{Long: true}, replies: [3]reply{{after: slow}}, winner: 1, took: slow, asked: []uint64{1}},
		"long work at a store that is ejected": {
			request: Request{Long: true}, replies: [3]reply{hangs}, later: viewOfThree(1, 1),
			winner: 2, took: Patience / 2, asked: []uint64{1, 2}, penalized: []uint64{1},
		},
		"an ejected store still answers first": {
			request: Request{Long: true}, replies: [3]reply{{after: slow}, {after: slow}}, later: viewOfThree(1, 1),
			winner: 1, took: slow, asked: []uint64{1, 2},
		},
		"the lessor of a new leader": {
			request: Request{To: Leased, Prefer: 1}, replies: [3]reply{hangs}, later: viewOfThree(3, 0),
			winner: 3, took: Patience / 2, asked: []uint64{1, 3}, penalized: []uint64{1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, began := New(Config{}), time.Now()
				d.publish(viewOfThree(1, 0))
				if len(c.later.Members) > 0 {
					time.AfterFunc(Patience/2, func() { d.publish(c.later) })
				}
				var mu sync.Mutex
				var asked []uint64
				winner, err := Ask(t.Context(), d, c.request, func(ctx context.Context, member uint64) (uint64, error) {
					mu.Lock()
					asked = append(asked, member)
					mu.Unlock()
					r := c.replies[member-1]
					return member, errors.Join(clock.Sleep(ctx, r.after), r.err)
				})
				slices.Sort(asked)
				if took := time.Since(began); winner != c.winner || !errors.Is(err, c.err) || took != c.took {
					t.Errorf("member %d answered after %v: %v", winner, took, err)
				}
				if got := penalized(d, c.request.To); !slices.Equal(slices.Compact(asked), c.asked) || !slices.Equal(got, c.penalized) {
					t.Errorf("asked %v, and gave penalties to %v", asked, got)
				}
			})
		})
	}
}

func TestAskReturnsALocalErrorOnlyIfNoServerAnswers(t *testing.T) {
	for name, kind := range map[string]struct {
		err   error
		grace time.Duration
	}{
		"purged":        {rpctypes.ErrGRPCCompacted, retainedWaitMax},
		"not in memory": {errs.ErrFollowBehind, followGrace},
		"overloaded":    {errs.ErrTooManyRequests, localErrorGrace},
		"newer release": {errs.ErrTooOld, localErrorGrace},
		"no status":     {status.Error(codes.Unknown, "input/output error"), localErrorGrace},
	} {
		local, hangs, broken := reply{err: kind.err}, reply{after: time.Hour}, reply{err: errs.ErrNotReady}
		slow := reply{after: Patience + kind.grace - 1}
		for situation, c := range map[string]struct {
			replies [3]reply
			winner  uint64 // 0 if Ask must return the local error
			took    time.Duration
		}{
			"the first server is slow": {replies: [3]reply{slow, local, local}, winner: 1, took: slow.after},
			"the last server answers":  {replies: [3]reply{local, local, {}}, winner: 3},
			"the first server hangs":   {replies: [3]reply{hangs, local, local}, took: Patience + kind.grace},
			"the last server fails":    {replies: [3]reply{local, local, broken}},
		} {
			t.Run(name+"/"+situation, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d, began := New(Config{}), time.Now()
					d.publish(viewOfThree(1, 0))
					var calls atomic.Int64
					winner, err := Ask(t.Context(), d, Request{Retained: true}, func(ctx context.Context, member uint64) (uint64, error) {
						calls.Add(1)
						r := c.replies[member-1]
						return member, cmp.Or(clock.Sleep(ctx, r.after), r.err)
					})
					if took := time.Since(began); winner != c.winner || errors.Is(err, kind.err) != (c.winner == 0) || took != c.took {
						t.Errorf("member %d answered after %v: %v", winner, took, err)
					}
					if calls.Load() != 3 || d.Penalties().Has(Stored, 2) {
						t.Errorf("made %d calls, and gave penalties to %v", calls.Load(), penalized(d, Stored))
					}
				})
			})
		}
	}
}

func TestRetainedReadWaitsForAnEjectedStore(t *testing.T) {
	for name, c := range map[string]struct {
		unreachable bool
		failedAgo   time.Duration
		ejectedFor  time.Duration
		err         error
		took        time.Duration
	}{
		"the store returns":       {ejectedFor: 4 * Patience, took: 4 * Patience},
		"the store never returns": {ejectedFor: time.Hour, err: rpctypes.ErrGRPCCompacted, took: retainedEjectionMax},
		"the store has failed before the read": {
			failedAgo: time.Second, ejectedFor: time.Hour, err: rpctypes.ErrGRPCCompacted, took: retainedEjectionMax - time.Second,
		},
		"the store is long dead": {failedAgo: time.Minute, ejectedFor: time.Hour, err: rpctypes.ErrGRPCCompacted},
		"the member is down":     {unreachable: true, ejectedFor: time.Hour, err: rpctypes.ErrGRPCCompacted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, began, v := New(Config{}), time.Now(), viewOfThree(1, 3)
				v.Members[2].Reachable = !c.unreachable
				v.Members[2].storeFailed = began.Add(-c.failedAgo)
				d.publish(v)
				defer time.AfterFunc(c.ejectedFor, func() { d.publish(viewOfThree(1, 0)) }).Stop()
				_, err := Ask(t.Context(), d, Request{Retained: true}, func(_ context.Context, member uint64) (uint64, error) {
					if member != 3 {
						return 0, rpctypes.ErrGRPCCompacted
					}
					return member, nil
				})
				if took := time.Since(began); !errors.Is(err, c.err) || took != c.took {
					t.Errorf("got %v after %v", err, took)
				}
			})
		})
	}
}

func TestPenaltyReordersGrowsAndEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := New(Config{})
		d.publish(viewOfThree(3, 0))
		wantOrder := func(daemon Daemon, want ...uint64) {
			t.Helper()
			p, v := d.Penalties(), d.View()
			if got := p.Order(v, daemon, 2); !slices.Equal(got, want) || p.First(v, daemon, 2) != want[0] {
				t.Fatalf("got the order %v, want %v", got, want)
			}
		}
		for _, length := range []time.Duration{penaltyMin, 2 * penaltyMin, 4 * penaltyMin, penaltyMax, penaltyMax} {
			d.Penalties().Add(Stored, 2)
			time.Sleep(length - 1)
			d.Penalties().Add(Stored, 2)
			wantOrder(Stored, 3, 1, 2)
			wantOrder(Leased, 2, 3, 1)
			time.Sleep(time.Nanosecond)
			wantOrder(Stored, 2, 3, 1)
		}
		time.Sleep(penaltyMax + 1)
		d.Penalties().Add(Stored, 2)
		time.Sleep(penaltyMin)
		wantOrder(Stored, 2, 3, 1)

		d.Penalties().Add(Stored, 2)
		d.publish(viewOfThree(1, 3))
		wantOrder(Stored, 2, 1)
	})
}

// countedViews counts how often Ask wakes up.
type countedViews struct {
	*Directory
	views int
}

func (c *countedViews) View() View {
	c.views++
	return c.Directory.View()
}

// Thousands of reads may wait for one long command, and must leave the CPU to it.
func TestAskDoesNotPollWhileItWaits(t *testing.T) {
	for _, request := range []Request{{}, {Long: true}} {
		synctest.Test(t, func(t *testing.T) {
			d := &countedViews{Directory: New(Config{})}
			d.publish(viewOfThree(1, 0))
			_, err := Ask(t.Context(), d, request, func(ctx context.Context, member uint64) (uint64, error) {
				return member, clock.Sleep(ctx, time.Minute)
			})
			if err != nil || d.views > 10 {
				t.Errorf("%+v: woke up %d times: %v", request, d.views, err)
			}
		})
	}
}

func TestAskCallsARefusingServerAgainBesideASlowOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, began := New(Config{}), time.Now()
		d.publish(viewOfThree(1, 3))
		const ready = Patience + 3*RetryPause
		winner, err := Ask(t.Context(), d, Request{}, func(ctx context.Context, member uint64) (uint64, error) {
			switch {
			case member == 1:
				return member, clock.Sleep(ctx, time.Hour)
			case time.Since(began) < ready:
				return member, ErrRefused
			}
			return member, nil
		})
		if took := time.Since(began); winner != 2 || err != nil || took != ready {
			t.Errorf("member %d answered after %v: %v", winner, took, err)
		}
	})
}
